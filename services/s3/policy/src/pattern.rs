//! Strings of a policy, with the wildcards `*` and `?` and variables such as `${aws:username}`.

use crate::Context;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Symbol(Symbol),
    Variable { key: String, default: Option<String> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symbol {
    Literal(char),
    /// `?`
    One,
    /// `*`
    Any,
}

/// A parsed string. The value of a variable is always literal text, even if it contains wildcards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pattern(Vec<Token>);

/// Whether a pattern such as `s3:Get*` covers an action. The names of actions ignore case.
pub fn covers_action(pattern: &str, action: &str) -> bool {
    Pattern::plain(&pattern.to_ascii_lowercase()).matches(&action.to_ascii_lowercase(), &Context::default())
}

impl Pattern {
    /// With wildcards and without variables.
    pub fn plain(text: &str) -> Self {
        let symbol = |character| match character {
            '*' => Symbol::Any,
            '?' => Symbol::One,
            other => Symbol::Literal(other),
        };
        Self(text.chars().map(symbol).map(Token::Symbol).collect())
    }

    /// With wildcards and variables.
    pub fn parse(mut text: &str) -> Result<Self, String> {
        let mut tokens = Vec::new();
        while let Some((before, rest)) = text.split_once("${") {
            let (inside, after) = rest.split_once('}').ok_or("a policy variable has no closing brace")?;
            tokens.extend(Self::plain(before).0);
            tokens.push(match (inside, inside.split_once(',')) {
                ("*", _) => Token::Symbol(Symbol::Literal('*')),
                ("?", _) => Token::Symbol(Symbol::Literal('?')),
                ("$", _) => Token::Symbol(Symbol::Literal('$')),
                (key, None) => Token::Variable { key: Context::normalize(key.trim()), default: None },
                (_, Some((key, default))) => {
                    let default = default.trim().strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
                    let default = default.ok_or("the default of a policy variable must be in single quotes")?;
                    Token::Variable { key: Context::normalize(key.trim()), default: Some(default.to_owned()) }
                }
            });
            text = after;
        }
        tokens.extend(Self::plain(text).0);
        Ok(Self(tokens))
    }

    /// Whether the pattern has neither wildcards nor variables.
    pub fn is_fixed(&self) -> bool {
        self.0.iter().all(|token| matches!(token, Token::Symbol(Symbol::Literal(_))))
    }

    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter_map(|token| if let Token::Variable { key, .. } = token { Some(key.as_str()) } else { None })
    }

    /// Whether the pattern can match a text that is longer than `prefix` and begins with it.
    pub fn can_extend(&self, prefix: &str) -> bool {
        let mut prefix = prefix.chars();
        for token in &self.0 {
            match (token, prefix.next()) {
                (Token::Symbol(Symbol::Literal(own)), Some(other)) if *own != other => return false,
                (Token::Symbol(Symbol::Literal(_) | Symbol::One), Some(_)) => {}
                _ => return true,
            }
        }
        false
    }

    /// `None` when a variable has no single value.
    fn symbols(&self, context: &Context) -> Option<Vec<Symbol>> {
        let mut symbols = Vec::with_capacity(self.0.len());
        for token in &self.0 {
            match token {
                Token::Symbol(symbol) => symbols.push(*symbol),
                Token::Variable { key, default } => {
                    let value = match context.values(key) {
                        [] => default.as_ref()?,
                        [value] => value,
                        _ => return None,
                    };
                    symbols.extend(value.chars().map(Symbol::Literal));
                }
            }
        }
        Some(symbols)
    }

    /// The text with its variables replaced, for operators that know no wildcards.
    pub fn expand(&self, context: &Context) -> Option<String> {
        let character = |symbol| match symbol {
            Symbol::Literal(character) => character,
            Symbol::One => '?',
            Symbol::Any => '*',
        };
        Some(self.symbols(context)?.into_iter().map(character).collect())
    }

    pub fn matches(&self, text: &str, context: &Context) -> bool {
        self.symbols(context).is_some_and(|symbols| is_match(&symbols, &text.chars().collect::<Vec<_>>()))
    }

    /// Matches the six fields of an ARN separately, so that a wildcard does not cross a colon between them.
    pub fn matches_arn(&self, arn: &str, context: &Context) -> bool {
        let Some(symbols) = self.symbols(context) else { return false };
        let patterns: Vec<&[Symbol]> = symbols.splitn(6, |symbol| *symbol == Symbol::Literal(':')).collect();
        // A shorter pattern, such as `*` or `arn:aws:s3:*`, covers the remaining fields with its last one.
        let fields: Vec<Vec<char>> = arn.splitn(patterns.len(), ':').map(|field| field.chars().collect()).collect();
        fields.len() == patterns.len() && patterns.iter().zip(&fields).all(|(pattern, field)| is_match(pattern, field))
    }
}

/// Only the last `*` is ever retried, so the time is at most the product of both lengths.
fn is_match(pattern: &[Symbol], text: &[char]) -> bool {
    let (mut next, mut at, mut retry) = (0, 0, None);
    while at < text.len() {
        match (pattern.get(next), retry) {
            (Some(Symbol::Any), _) => {
                next += 1;
                retry = Some((next, at));
            }
            (Some(symbol), _) if *symbol == Symbol::One || *symbol == Symbol::Literal(text[at]) => {
                (next, at) = (next + 1, at + 1);
            }
            (_, Some((after_star, start))) => {
                (next, at) = (after_star, start + 1);
                retry = Some((next, at));
            }
            (_, None) => return false,
        }
    }
    pattern[next..].iter().all(|symbol| *symbol == Symbol::Any)
}
