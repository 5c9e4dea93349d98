//! The tokens of JAAS, as `java.io.StreamTokenizer` finds them.

use std::str::Chars;

/// A line and a column, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub line: usize,
    pub column: usize,
}

/// A syntax error and its position.
#[derive(Debug, thiserror::Error)]
#[error("line {}, column {}: {what}", at.line, at.column)]
pub(super) struct Malformed {
    pub at: Position,
    pub what: String,
}

#[derive(PartialEq, Eq)]
pub(super) enum Token {
    Word(String),
    Quoted {
        text: String,
        quote: char,
    },
    /// One of `{}=;`.
    Mark(char),
    End,
}

pub(super) struct Tokenizer<'a> {
    rest: Chars<'a>,
    at: Position,
    /// The position of the first quote that is not closed on its line. Java reads the rest of the line as the string.
    pub unclosed: Option<Position>,
}

impl<'a> Tokenizer<'a> {
    pub(super) fn new(text: &'a str) -> Tokenizer<'a> {
        Tokenizer { rest: text.chars(), at: Position { line: 1, column: 1 }, unclosed: None }
    }

    /// The next token and its position. `is_value` means that it follows an equals sign, so a slash starts a
    /// path and not a comment.
    pub(super) fn next(&mut self, is_value: bool) -> Result<(Position, Token), Malformed> {
        self.skip_blanks(is_value);
        let at = self.at;
        let token = match self.peek() {
            None => Token::End,
            Some(mark @ ('{' | '}' | '=' | ';')) => {
                self.take();
                Token::Mark(mark)
            }
            Some(quote @ ('"' | '\'')) => Token::Quoted { text: self.quoted(quote), quote },
            Some(_) => Token::Word(self.word()?),
        };
        Ok((at, token))
    }

    fn peek(&self) -> Option<char> {
        self.rest.clone().next()
    }

    fn is_at(&self, start: &str) -> bool {
        self.rest.as_str().starts_with(start)
    }

    fn take(&mut self) -> Option<char> {
        let letter = self.rest.next()?;
        self.at = match letter == '\n' || (letter == '\r' && !self.is_at("\n")) {
            true => Position { line: self.at.line + 1, column: 1 },
            false => Position { column: self.at.column + 1, ..self.at },
        };
        Some(letter)
    }

    fn take_if(&mut self, fits: impl FnOnce(char) -> bool) -> Option<char> {
        self.peek().filter(|letter| fits(*letter)).and_then(|_| self.take())
    }

    fn skip_blanks(&mut self, is_value: bool) {
        loop {
            if self.is_at("/*") {
                self.skip(2);
                while !self.is_at("*/") && self.take().is_some() {}
                self.skip(2);
            } else if self.is_at("//") || self.is_at("#") || (self.is_at("/") && !is_value) {
                while self.take_if(|letter| !is_line_end(letter)).is_some() {}
            } else if self.take_if(|letter| letter <= ' ').is_none() {
                return;
            }
        }
    }

    fn skip(&mut self, count: usize) {
        for _ in 0..count {
            self.take();
        }
    }

    fn word(&mut self) -> Result<String, Malformed> {
        let mut word = String::new();
        let mut is_javas = self.peek().is_some_and(starts_java_word);
        while let Some(letter) = self.peek().filter(|letter| *letter > ' ' && !"{}=;\"'".contains(*letter)) {
            if letter == '/' && is_javas {
                if self.is_at("//") || self.is_at("/*") {
                    break;
                }
                // Java would silently truncate a password here.
                let what = "a slash starts a comment unless the value is in quotes; add them".to_owned();
                return Err(Malformed { at: self.at, what });
            }
            is_javas &= starts_java_word(letter) || letter.is_ascii_digit() || ".-".contains(letter);
            word.extend(self.take());
        }
        Ok(word)
    }

    fn quoted(&mut self, quote: char) -> String {
        let start = self.at;
        self.take();
        let mut text = String::new();
        loop {
            match self.take_if(|letter| !is_line_end(letter)) {
                None => {
                    self.unclosed.get_or_insert(start);
                    return text;
                }
                Some(letter) if letter == quote => return text,
                Some('\\') => text.extend(self.escaped()),
                Some(letter) => text.push(letter),
            }
        }
    }

    fn escaped(&mut self) -> Option<char> {
        Some(match self.take()? {
            first @ '0'..='7' => {
                let mut code = first.to_digit(8)?;
                // An octal escape goes up to \377.
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let Some(digit) = self.take_if(|letter| letter.is_digit(8)) else { break };
                    code = code * 8 + digit.to_digit(8)?;
                }
                char::from_u32(code)?
            }
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        })
    }
}

fn is_line_end(letter: char) -> bool {
    matches!(letter, '\n' | '\r')
}

fn starts_java_word(letter: char) -> bool {
    letter.is_ascii_alphabetic() || "$_*".contains(letter) || letter >= '\u{a0}'
}
