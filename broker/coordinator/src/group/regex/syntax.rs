//! Validates an expression in RE2's syntax, and rewrites it with only explicit classes, plain groups, anchors and repetitions.
//!
//! The result is equivalent for whole topic names. Of the flags only `i` matters, because a name has no line breaks and greed does
//! not change whether a whole name matches. Source: <https://github.com/google/re2/wiki/Syntax>; the messages are RE2/J's.

use std::collections::HashSet;

use super::class::Class;

const REPEAT_MAX: u32 = 1000;

const INVALID_RANGE: &str = "invalid character class range";
const INVALID_ESCAPE: &str = "invalid escape sequence";
const INVALID_NAME: &str = "invalid named capture";

type Parsed<T> = Result<T, &'static str>;

/// What a repetition operator would apply to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operand {
    Missing,
    Present,
    /// The previous token is another repetition operator.
    Repetition,
}

struct Rewriter<'p> {
    rest: &'p str,
    out: String,
    operand: Operand,
    ignores_case: bool,
    /// For each open group, the value of `ignores_case` to restore when it closes.
    open: Vec<bool>,
    names: HashSet<&'p str>,
}

pub(super) fn rewrite(pattern: &str) -> Parsed<String> {
    let (out, open, names) = Default::default();
    let mut rewriter =
        Rewriter { rest: pattern, out, operand: Operand::Missing, ignores_case: false, open, names };
    while !rewriter.rest.is_empty() {
        rewriter.token()?;
    }
    if rewriter.open.is_empty() { Ok(rewriter.out) } else { Err("missing closing )") }
}

impl<'p> Rewriter<'p> {
    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn next_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// Consumes the input up to and including `end`, and returns the text before `end`.
    fn until(&mut self, end: &str) -> Option<&'p str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    fn push(&mut self, text: &str, operand: Operand) {
        self.out.push_str(text);
        self.operand = operand;
    }

    fn push_class(&mut self, class: Class) {
        class.write(&mut self.out);
        self.operand = Operand::Present;
    }

    fn push_literal(&mut self, point: u32) {
        self.push_class(Class::range(point..=point).folded_if(self.ignores_case));
    }

    fn token(&mut self) -> Parsed<()> {
        if let Some(operator) = self.repetition()? {
            return self.repeat(&operator);
        }
        if self.operand == Operand::Repetition {
            self.operand = Operand::Present;
        }
        if let Some(class) = self.escaped_class()? {
            self.push_class(class);
            return Ok(());
        }
        match self.next_char().unwrap_or_default() {
            '(' => self.open_group()?,
            ')' => {
                self.ignores_case = self.open.pop().ok_or("regexp/syntax: internal error")?;
                self.push(")", Operand::Present);
            }
            '|' => self.push("|", Operand::Missing),
            '^' => self.push("(?:^)", Operand::Present),
            '$' => self.push("(?:$)", Operand::Present),
            '.' => self.push(".", Operand::Present),
            '[' => self.bracket_class().map(|class| self.push_class(class))?,
            '\\' => self.escape()?,
            // RE2/J does not let a literal brace be repeated.
            '{' => self.push(r"\{", Operand::Repetition),
            literal => self.push_literal(literal.into()),
        }
        Ok(())
    }

    /// Consumes a repetition operator. A brace that does not begin a well-formed one is a literal.
    fn repetition(&mut self) -> Parsed<Option<String>> {
        if let Some(operator) = ["*", "+", "?"].into_iter().find(|operator| self.eat(operator)) {
            return Ok(Some(operator.to_owned()));
        }
        let Some((counts, rest)) = self.rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) else {
            return Ok(None);
        };
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        let (Some(min), Some(max)) = (count(min), count(if max.is_empty() { min } else { max })) else {
            return Ok(None);
        };
        if min > max || max > REPEAT_MAX {
            return Err("invalid repeat count");
        }
        self.rest = rest;
        Ok(Some(format!("{{{counts}}}")))
    }

    fn repeat(&mut self, operator: &str) -> Parsed<()> {
        self.eat("?");
        match self.operand {
            Operand::Missing => return Err("missing argument to repetition operator"),
            Operand::Repetition => return Err("invalid nested repetition operator"),
            // Write `?` as `{0,1}`: dropped flags or an empty quote may separate two operators, and the
            // second must not become a non-greedy modifier.
            Operand::Present => {
                self.push(if operator == "?" { "{0,1}" } else { operator }, Operand::Repetition)
            }
        }
        Ok(())
    }

    /// Parses the start of a group, after `(`.
    fn open_group(&mut self) -> Parsed<()> {
        let outside = self.ignores_case;
        if self.eat("?P<") || self.eat("?<") {
            let name = self.until(">").ok_or(INVALID_NAME)?;
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                return Err(INVALID_NAME);
            }
            if !self.names.insert(name) {
                return Err("duplicate capture group name");
            }
        } else if self.eat("?") && self.flags()? == ')' {
            return Ok(());
        }
        self.open.push(outside);
        self.push("(?:", Operand::Missing);
        Ok(())
    }

    /// Parses flags, after `(?`. Returns the `:` or `)` that ends them.
    fn flags(&mut self) -> Parsed<char> {
        let (mut sets, mut is_complete) = (true, true);
        loop {
            match self.next_char() {
                Some(flag @ ('i' | 'm' | 's' | 'U')) => {
                    self.ignores_case = if flag == 'i' { sets } else { self.ignores_case };
                    is_complete = true;
                }
                Some('-') if sets => (sets, is_complete) = (false, false),
                Some(end @ (':' | ')')) if is_complete => return Ok(end),
                _ => return Err("invalid or unsupported Perl syntax"),
            }
        }
    }

    /// Parses an escape sequence outside brackets, after the backslash.
    fn escape(&mut self) -> Parsed<()> {
        let anchors = [("A", "(?:^)"), ("z", "(?:$)"), ("b", r"(?:\b)"), ("B", r"(?:\B)")];
        if let Some((_, anchor)) = anchors.into_iter().find(|(letter, _)| self.eat(letter)) {
            self.push(anchor, Operand::Present);
        } else if self.eat("Q") {
            let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            quoted.chars().for_each(|literal| self.push_literal(literal.into()));
        } else {
            let point = self.escaped_literal()?;
            self.push_literal(point);
        }
        Ok(())
    }

    /// Parses an escaped character, after the backslash. Returns its code point.
    fn escaped_literal(&mut self) -> Parsed<u32> {
        let octal = self.rest.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        // A single digit other than 0 would be a backreference.
        if octal > 1 || self.rest.starts_with('0') {
            return self.number(octal, 8).ok_or(INVALID_ESCAPE);
        }
        let point = match self.next_char().ok_or("trailing backslash at end of expression")? {
            'x' if self.eat("{") => {
                let digits = self.rest.find('}').unwrap_or(0);
                self.number(digits, 16).filter(|point| *point <= char::MAX.into() && self.eat("}"))
            }
            'x' => self.number(2, 16),
            'a' => Some(7),
            't' => Some(9),
            'n' => Some(10),
            'v' => Some(11),
            'f' => Some(12),
            'r' => Some(13),
            other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
        };
        point.ok_or(INVALID_ESCAPE)
    }

    fn number(&mut self, digits: usize, radix: u32) -> Option<u32> {
        let (number, rest) = self.rest.split_at_checked(digits)?;
        self.rest = rest;
        u32::from_str_radix(number, radix).ok().filter(|_| !number.starts_with('+'))
    }

    /// Consumes `\d`, `\s`, `\w`, `\p` or their negations.
    fn escaped_class(&mut self) -> Parsed<Option<Class>> {
        let [b'\\', letter, ..] = *self.rest.as_bytes() else { return Ok(None) };
        let posix = match letter.to_ascii_lowercase() {
            b'd' => Some("digit"),
            b's' => Some("space"),
            b'w' => Some("word"),
            b'p' => None,
            _ => return Ok(None),
        };
        self.rest = &self.rest[2..];
        let (class, negates) = match posix {
            Some(name) => (Class::posix(name), false),
            None => self.unicode_class()?,
        };
        let class = class.ok_or(INVALID_RANGE)?.folded_if(self.ignores_case);
        Ok(Some(class.negated_if(negates != letter.is_ascii_uppercase())))
    }

    /// Parses a Unicode class, after `\p`. Returns the class, and whether its name negates it.
    fn unicode_class(&mut self) -> Parsed<(Option<Class>, bool)> {
        if !self.eat("{") {
            return Ok((Class::unicode(&self.next_char().ok_or(INVALID_RANGE)?.to_string()), false));
        }
        let negates = self.eat("^");
        Ok((Class::unicode(self.until("}").ok_or(INVALID_RANGE)?), negates))
    }

    /// Parses a bracket class, after `[`. A closing bracket in the first position is a literal.
    fn bracket_class(&mut self) -> Parsed<Class> {
        let negates = self.eat("^");
        let mut class = self.bracket_item()?;
        while !self.eat("]") {
            class = class | self.bracket_item()?;
        }
        Ok(class.negated_if(negates))
    }

    fn bracket_item(&mut self) -> Parsed<Class> {
        if self.rest.starts_with("[:") && self.rest[1..].contains(":]") {
            let name = self.until(":]").and_then(|text| text.get(2..)).ok_or(INVALID_RANGE)?;
            let class = Class::posix(name.strip_prefix('^').unwrap_or(name)).ok_or(INVALID_RANGE)?;
            return Ok(class.folded_if(self.ignores_case).negated_if(name.starts_with('^')));
        }
        if let Some(class) = self.escaped_class()? {
            return Ok(class);
        }
        let first = self.bracket_char()?;
        let last = if !self.rest.starts_with("-]") && self.eat("-") { self.bracket_char()? } else { first };
        if first > last {
            return Err(INVALID_RANGE);
        }
        Ok(Class::range(first..=last).folded_if(self.ignores_case))
    }

    fn bracket_char(&mut self) -> Parsed<u32> {
        match self.next_char().ok_or("missing closing ]")? {
            '\\' => self.escaped_literal(),
            literal => Ok(literal.into()),
        }
    }
}

/// A repeat count: digits without a leading zero.
fn count(digits: &str) -> Option<u32> {
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    (is_number && (digits == "0" || !digits.starts_with('0'))).then(|| digits.parse().unwrap_or(u32::MAX))
}
