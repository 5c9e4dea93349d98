//! The grammar of JAAS: `SECTION { CLASS FLAG NAME=VALUE ... ; ... };` in a file, and only the modules in a setting.

use std::collections::BTreeMap;

use super::token::{Malformed, Position, Token, Tokenizer};
use super::{LoginOptions, Module, file};
use crate::java_options::JavaOptions;

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// Whether the text is from a setting or a file, which have slightly different syntax.
#[derive(Clone, Copy)]
pub(super) enum Syntax<'a> {
    /// `sasl.jaas.config`, where single quotes also delimit strings.
    Setting,
    /// A file, where `${NAME}` in a value stands for one of these system properties.
    File(&'a JavaOptions),
}

pub(super) struct Parser<'a> {
    tokens: Tokenizer<'a>,
    syntax: Syntax<'a>,
    /// Where the last token starts.
    at: Position,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a str, syntax: Syntax<'a>) -> Parser<'a> {
        Parser { tokens: Tokenizer::new(text), syntax, at: Position { line: 1, column: 1 } }
    }

    pub(super) fn setting(mut self) -> Result<Vec<Module>, Malformed> {
        let modules = self.modules(&Token::End, "the class of a login module")?;
        if modules.is_empty() {
            return Err(self.unexpected("a login module: CLASS required NAME=\"VALUE\" ... ;", &Token::End));
        }
        Ok(modules)
    }

    pub(super) fn file(mut self) -> Result<BTreeMap<String, Vec<Module>>, Malformed> {
        let mut sections = BTreeMap::new();
        loop {
            let name = match self.next(false)? {
                Token::End => return Ok(sections),
                token => self.text(token, "the name of a section")?,
            };
            let start = self.at;
            self.mark('{', "'{' after the name of the section")?;
            let modules = self.modules(&Token::Mark('}'), "the class of a login module, or '}'")?;
            self.mark(';', "';' after the '}' that ends the section")?;
            if sections.insert(name.clone(), modules).is_some() {
                let what = format!("duplicate section {}; remove one", name.escape_debug());
                return Err(Malformed { at: start, what });
            }
        }
    }

    fn modules(&mut self, end: &Token, expected: &str) -> Result<Vec<Module>, Malformed> {
        let mut modules = Vec::new();
        loop {
            let token = self.next(false)?;
            if token == *end {
                return Ok(modules);
            }
            let class = self.text(token, expected)?;
            self.flag()?;
            modules.push(Module { class, options: self.options()? });
        }
    }

    fn flag(&mut self) -> Result<(), Malformed> {
        let expected = "a control flag after the class: required, requisite, sufficient or optional";
        let token = self.next(false)?;
        let flag = self.text(token, expected)?;
        match FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) {
            true => Ok(()),
            false => Err(self.unexpected(expected, &Token::Word(flag))),
        }
    }

    fn options(&mut self) -> Result<LoginOptions, Malformed> {
        let mut options = LoginOptions::new();
        loop {
            let name = match self.next(false)? {
                Token::Mark(';') => return Ok(options),
                token => self.text(token, "an option, or the ';' that ends the login module")?,
            };
            self.mark('=', "'=' after the name of an option (or a ';' is missing before that name)")?;
            let token = self.next(true)?;
            let value = self.text(token, "the value of the option, in quotes")?;
            let value = match self.syntax {
                Syntax::Setting => value,
                Syntax::File(java) => file::expand(&value, java).map_err(|what| self.here(what))?,
            };
            options.insert(name, value);
        }
    }

    fn next(&mut self, is_value: bool) -> Result<Token, Malformed> {
        let (at, token) = self.tokens.next(is_value)?;
        self.at = at;
        Ok(token)
    }

    fn mark(&mut self, mark: char, expected: &str) -> Result<(), Malformed> {
        let token = self.next(false)?;
        if token == Token::Mark(mark) { Ok(()) } else { Err(self.unexpected(expected, &token)) }
    }

    fn text(&self, token: Token, expected: &str) -> Result<String, Malformed> {
        let is_file = matches!(self.syntax, Syntax::File(_));
        match token {
            Token::Quoted { quote: '\'', .. } if is_file => {
                Err(self.here("a JAAS file takes only double quotes".to_owned()))
            }
            Token::Word(text) | Token::Quoted { text, .. } => {
                match is_file && text.contains(char::REPLACEMENT_CHARACTER) {
                    true => Err(self.here("this is not UTF-8; save the file as UTF-8".to_owned())),
                    false => Ok(text),
                }
            }
            other => Err(self.unexpected(expected, &other)),
        }
    }

    fn here(&self, what: String) -> Malformed {
        Malformed { at: self.at, what }
    }

    /// The error for an unexpected token. It reports an unclosed quote instead if there is one, since that is
    /// the likelier cause.
    fn unexpected(&self, expected: &str, found: &Token) -> Malformed {
        if let Some(at) = self.tokens.unclosed {
            return Malformed { at, what: "this quote is not closed on its line".to_owned() };
        }
        let found = match found {
            Token::Word(_) => "a word".to_owned(),
            Token::Quoted { .. } => "text in quotes".to_owned(),
            Token::Mark(mark) => format!("'{mark}'"),
            Token::End => "the end".to_owned(),
        };
        self.here(format!("found {found}, expected {expected}"))
    }
}
