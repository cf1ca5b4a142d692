//! The words of a capability's text: plain or quoted, with the few signs between them.

use types::{Error, Result};

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Plain(String),
    Quoted(String),
    Equals,
    /// `,` or `;`: the next grant begins.
    Separator,
}

/// The words that are left to read.
#[derive(Debug)]
pub(crate) struct Words {
    tokens: Vec<Token>,
    next: usize,
}

fn is_plain(letter: char) -> bool {
    !letter.is_whitespace() && !letter.is_control() && !matches!(letter, '=' | ',' | ';' | '"' | '\'')
}

impl Words {
    pub fn of(text: &str) -> Result<Self> {
        let mut tokens = Vec::new();
        let mut rest = text.trim_start();
        while let Some(letter) = rest.chars().next() {
            let length = match letter {
                '=' => {
                    tokens.push(Token::Equals);
                    1
                }
                ',' | ';' => {
                    tokens.push(Token::Separator);
                    1
                }
                '"' | '\'' => {
                    let Some((quoted, _)) = rest[1..].split_once(letter) else {
                        return Err(Error::invalid(format!("`{rest}` has an unterminated quote")));
                    };
                    tokens.push(Token::Quoted(quoted.to_owned()));
                    quoted.len() + 2
                }
                _ => {
                    let length = rest.find(|letter| !is_plain(letter)).unwrap_or(rest.len());
                    if length == 0 {
                        return Err(Error::invalid(format!(
                            "`{}` is not allowed in a capability",
                            letter.escape_default()
                        )));
                    }
                    tokens.push(Token::Plain(rest[..length].to_owned()));
                    length
                }
            };
            rest = rest[length..].trim_start();
        }
        Ok(Self { tokens, next: 0 })
    }

    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.next)
    }

    /// Whether nothing is left at all.
    pub fn is_at_end(&self) -> bool {
        self.peek().is_none()
    }

    /// Whether nothing is left of this grant.
    pub fn is_at_end_of_grant(&self) -> bool {
        matches!(self.peek(), None | Some(Token::Separator))
    }

    /// Takes what stands between two grants.
    pub fn skip_separators(&mut self) {
        while self.peek() == Some(&Token::Separator) {
            self.next += 1;
        }
    }

    /// The next word if it is plain: quoted ones are never keywords.
    pub fn keyword(&self) -> Option<&str> {
        match self.peek() {
            Some(Token::Plain(word)) => Some(word),
            _ => None,
        }
    }

    /// Takes this keyword, if it is next.
    pub fn accept(&mut self, keyword: &str) -> bool {
        let is_next = self.keyword() == Some(keyword);
        self.next += usize::from(is_next);
        is_next
    }

    /// Takes a value: a word of any kind, behind an optional `=`.
    pub fn value(&mut self, of: &str) -> Result<String> {
        if self.peek() == Some(&Token::Equals) {
            self.next += 1;
        }
        self.word(of)
    }

    /// Takes a word of any kind.
    pub fn word(&mut self, of: &str) -> Result<String> {
        match self.peek() {
            Some(Token::Plain(word) | Token::Quoted(word)) => {
                let word = word.clone();
                self.next += 1;
                Ok(word)
            }
            _ => Err(Error::invalid(format!("{of} is missing"))),
        }
    }

    /// What is next, for a sentence.
    pub fn describe_next(&self) -> String {
        match self.peek() {
            None => "nothing".to_owned(),
            Some(Token::Plain(word)) => format!("`{word}`"),
            Some(Token::Quoted(word)) => format!("`\"{word}\"`"),
            Some(Token::Equals) => "`=`".to_owned(),
            Some(Token::Separator) => "`,`".to_owned(),
        }
    }
}

/// The word as it is written so that it is read again as this value.
pub(crate) fn quote(word: &str) -> String {
    let is_bare = |letter: char| letter.is_ascii_alphanumeric() || "_-./:*@+".contains(letter);
    // Keywords are plain words without signs; one that is quoted is a value for sure.
    if !word.is_empty() && word.chars().all(is_bare) && !KEYWORDS.contains(&word) {
        return word.to_owned();
    }
    if word.contains('"') { format!("'{word}'") } else { format!("\"{word}\"") }
}

/// Words that mean something where a value may stand as well.
const KEYWORDS: [&str; 16] = [
    "*",
    "all",
    "allow",
    "class",
    "class-read",
    "class-write",
    "command",
    "namespace",
    "object_prefix",
    "pool",
    "prefix",
    "profile",
    "service",
    "tag",
    "with",
    "r",
];
