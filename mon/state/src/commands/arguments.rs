//! Parses a request into a command and its typed arguments.
//!
//! The words of a command line come from two places: the request's prefix, which is split at whitespace, followed by the
//! JSON array in the reserved argument `argv`, whose words are taken as they are. `replies::commands` binds them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use map::ClusterFlags;
use replies::commands::{self, ARGV, BindError, Syntax};
use types::{ClientId, EntityName, Error, OsdId, PgId, Release, Result, limits};
use wire::CommandRequest;

use super::{
    all,
    table::{ArgumentKind, ArgumentSpec, CommandSpec, Need},
};
use crate::model::suggest::nearest;

/// Bytes of a command's input: a placement hierarchy of 100,000 OSDs has less than 4 MiB.
const INPUT_BYTES_MAX: usize = 16 << 20;

/// A validated argument.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Argument {
    Text(String),
    Integer(u64),
    Decimal(u32),
    Osds(Vec<OsdId>),
    Words(Vec<String>),
    Pg(PgId),
    Flag(ClusterFlags),
    Client(ClientId),
    Entity(EntityName),
    Confirm,
}

/// A command's validated arguments.
#[derive(Debug, Clone)]
pub(crate) struct Arguments {
    values: BTreeMap<&'static str, Argument>,
    /// As they were written.
    texts: BTreeMap<String, String>,
    pub input: Bytes,
    /// Known only to changing commands.
    pub sender_release: Option<Release>,
}

/// Finds the command that a request means and its arguments.
pub(crate) fn parse(request: &CommandRequest) -> Result<(&'static CommandSpec, Arguments)> {
    let named_bytes: usize = request.arguments.iter().map(|(name, value)| name.len() + value.len()).sum();
    let bytes = request.prefix.len() + named_bytes;
    if bytes > limits::COMMAND_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the command has {bytes} bytes; the limit is {}",
            limits::COMMAND_BYTES_MAX
        )));
    }
    if request.input.len() > INPUT_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the input has {} bytes; the limit is {INPUT_BYTES_MAX}",
            request.input.len()
        )));
    }
    let argv: Vec<String> = match request.arguments.get(ARGV) {
        Some(array) => serde_json::from_str(array)
            .map_err(|error| Error::invalid(format!("invalid `{ARGV}`: expected a JSON array of strings: {error}")))?,
        None => Vec::new(),
    };
    let mut line: Vec<&str> = request.prefix.split_whitespace().collect();
    let syntax = Syntax::Request(line.len());
    line.extend(argv.iter().map(String::as_str));
    let spec = commands::find(all(), |spec| spec.prefix, &line).ok_or_else(|| unknown_command(&line))?;
    let description = spec.describe();
    let mut texts = description.bind(&line, syntax).map_err(|error| explain(spec, error))?;
    for (name, value) in request.arguments.iter().filter(|(name, _)| *name != ARGV) {
        let argument = find(spec, name)?;
        if let Some(earlier) = texts.insert(argument.name.to_owned(), value.clone())
            && description.argument(name).is_some_and(|known| known.conflicts(&earlier, value))
        {
            return Err(conflict(spec, argument));
        }
    }
    let values = parse_values(spec, &texts)?;
    Ok((spec, Arguments { values, texts, input: request.input.clone(), sender_release: None }))
}

/// Validates the arguments of a command line without a cluster. Words that name no monitor command pass.
///
/// # Errors
/// `Invalid`, with the message that a monitor of this release would send.
pub fn check_arguments(line: &[&str]) -> Result<()> {
    let Some(spec) = commands::find(all(), |spec| spec.prefix, line) else { return Ok(()) };
    let texts = spec.describe().bind(line, Syntax::Request(0)).map_err(|error| explain(spec, error))?;
    parse_values(spec, &texts).map(drop)
}

fn parse_values(
    spec: &'static CommandSpec,
    texts: &BTreeMap<String, String>,
) -> Result<BTreeMap<&'static str, Argument>> {
    let mut values = BTreeMap::new();
    for argument in spec.all_arguments() {
        match texts.get(argument.name) {
            Some(text) => {
                if let Some(value) = parse_value(spec, argument, text)? {
                    values.insert(argument.name, value);
                }
            }
            None if argument.need == Need::Required => {
                return Err(Error::invalid(format!(
                    "missing argument <{}>: expected {}; usage: {}",
                    argument.name,
                    argument.kind.expectation(),
                    spec.usage()
                )));
            }
            None => {}
        }
    }
    Ok(values)
}

fn conflict(spec: &'static CommandSpec, argument: &ArgumentSpec) -> Error {
    Error::invalid(format!("conflicting values for <{}>: expected one value; usage: {}", argument.name, spec.usage()))
}

fn unknown_command(words: &[&str]) -> Error {
    if words.is_empty() {
        return Error::invalid("the command is empty; `ika help` lists all commands");
    }
    let wanted = words.join(" ");
    if let Some(word) = words.iter().find(|word| word.contains(' ')).filter(|_| all().any(|spec| spec.prefix == wanted))
    {
        return Error::invalid(format!("unknown subcommand `{word}`: give each word of `{wanted}` separately"));
    }
    let head = format!("{wanted} ");
    let next: BTreeSet<&str> = all().filter_map(|spec| spec.prefix.strip_prefix(&head)?.split(' ').next()).collect();
    if !next.is_empty() {
        let next: Vec<&str> = next.into_iter().collect();
        return Error::invalid(format!("incomplete command `{wanted}`: expected one of {}", next.join(", ")));
    }
    match nearest(&wanted, all().map(|spec| spec.prefix)) {
        Some(name) => Error::invalid(format!("unknown command `{wanted}`; did you mean `{name}`?")),
        None => Error::invalid(format!("unknown command `{wanted}`; `ika help` lists all commands")),
    }
}

fn find(spec: &'static CommandSpec, name: &str) -> Result<&'static ArgumentSpec> {
    let wanted = name.replace('-', "_");
    spec.all_arguments()
        .find(|argument| argument.name == wanted)
        .ok_or_else(|| Error::invalid(format!("unknown option `--{name}`; usage: {}", spec.usage())))
}

fn explain(spec: &'static CommandSpec, BindError { word, option, is_conflict, .. }: BindError<'_>) -> Error {
    match option.map(|name| find(spec, name)) {
        None => Error::invalid(format!("unexpected argument `{word}`; usage: {}", spec.usage())),
        Some(Ok(known)) if is_conflict => conflict(spec, known),
        Some(Ok(known)) => {
            Error::invalid(format!("option {word} requires a value: expected {}", known.kind.expectation()))
        }
        Some(Err(unknown)) => unknown,
    }
}

fn parse_value(spec: &CommandSpec, argument: &ArgumentSpec, text: &str) -> Result<Option<Argument>> {
    let refuse = || {
        let (name, expected) = (argument.name, argument.kind.expectation());
        Error::invalid(format!("invalid <{name}> `{text}` for `{}`: expected {expected}", spec.prefix))
    };
    let value = match argument.kind {
        ArgumentKind::Text { bytes_max } => {
            (text.len() <= bytes_max && !text.is_empty()).then(|| Argument::Text(text.to_owned()))
        }
        ArgumentKind::Pool | ArgumentKind::Phrase => (!text.is_empty()).then(|| Argument::Text(text.to_owned())),
        ArgumentKind::Integer { min, max } => {
            text.parse().ok().filter(|number| (min..=max).contains(number)).map(Argument::Integer)
        }
        ArgumentKind::Decimal { max } => parse_decimal(text).filter(|number| *number <= max).map(Argument::Decimal),
        ArgumentKind::Osd => parse_osd(text).map(|osd| Argument::Osds(vec![osd])),
        ArgumentKind::Osds => {
            let osds: Option<Vec<OsdId>> =
                text.split([' ', ',']).filter(|word| !word.is_empty()).map(parse_osd).collect();
            osds.filter(|osds| !osds.is_empty()).map(Argument::Osds)
        }
        ArgumentKind::Words => {
            let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
            (!words.is_empty()).then_some(Argument::Words(words))
        }
        ArgumentKind::QuotedWords => quoted_words(text).filter(|words| !words.is_empty()).map(Argument::Words),
        ArgumentKind::Entity => text.parse().ok().map(Argument::Entity),
        ArgumentKind::Pg => text.parse().ok().map(Argument::Pg),
        ArgumentKind::Choice(words) => words.contains(&text).then(|| Argument::Text(text.to_owned())),
        ArgumentKind::Flag => {
            ClusterFlags::NAMES.iter().find(|(name, _)| *name == text).map(|(_, flag)| Argument::Flag(*flag))
        }
        ArgumentKind::Client => {
            let number = text.strip_prefix("client.").unwrap_or(text);
            number.parse().ok().filter(|number| *number > 0).map(|number| Argument::Client(ClientId(number)))
        }
        ArgumentKind::Confirm => match text {
            "" | "true" | "yes" => Some(Argument::Confirm),
            "false" | "no" => return Ok(None),
            _ => None,
        },
    };
    value.map(Some).ok_or_else(refuse)
}

/// Words with a blank between them. One in quotes may have blanks inside, and in double quotes `\"` and `\\`.
fn quoted_words(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut letters = text.chars().peekable();
    while let Some(first) = letters.next() {
        let mut word = String::new();
        match first {
            letter if letter.is_whitespace() => continue,
            '\'' | '"' => loop {
                match letters.next()? {
                    letter if letter == first => break,
                    '\\' if first == '"' => word.push(letters.next()?),
                    letter => word.push(letter),
                }
            },
            letter => {
                word.push(letter);
                while let Some(letter) = letters.next_if(|letter| !letter.is_whitespace()) {
                    word.push(letter);
                }
            }
        }
        words.push(word);
    }
    Some(words)
}

/// `3` or `osd.3`
pub(super) fn parse_osd(text: &str) -> Option<OsdId> {
    let number = text.strip_prefix("osd.").unwrap_or(text);
    number.parse().ok().filter(|number| *number < limits::OSD_COUNT_MAX).map(OsdId)
}

/// A decimal number such as `0.85` in 16.16 fixed point, rounded to the nearest; without floating point.
pub(crate) fn parse_decimal(text: &str) -> Option<u32> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    // Ceph's manual writes ratios as `.95`.
    let whole = if text.starts_with('.') { "0" } else { whole };
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(whole) || !digits(fraction) || whole.len() > 9 {
        return None;
    }
    // JSON output has up to 17 digits. Nine are enough to find the value that was printed.
    let fraction = &fraction[..fraction.len().min(9)];
    let whole: u64 = whole.parse().ok()?;
    let scale = 10u64.pow(u32::try_from(fraction.len()).ok()?);
    let fraction: u64 = fraction.parse().ok()?;
    let fixed = (whole << 16).checked_add(((fraction << 16) + scale / 2) / scale)?;
    u32::try_from(fixed).ok()
}

impl Arguments {
    /// An argument as it was written, for capabilities that ask for one.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    /// Every argument as it was written, by name.
    pub fn all_given(&self) -> BTreeMap<String, String> {
        self.texts.clone()
    }

    /// A text that is there for sure: the table says that it is required.
    pub fn text(&self, name: &str) -> &str {
        self.text_if(name).expect("the table declares this argument as a required text")
    }

    pub fn text_if(&self, name: &str) -> Option<&str> {
        match self.values.get(name)? {
            Argument::Text(text) => Some(text),
            _ => None,
        }
    }

    pub fn integer_if(&self, name: &str) -> Option<u64> {
        match self.values.get(name)? {
            Argument::Integer(number) => Some(*number),
            _ => None,
        }
    }

    pub fn integer(&self, name: &str) -> u64 {
        self.integer_if(name).expect("the table declares this argument as a required number")
    }

    /// A number that the table bounds below 2^32.
    pub fn small_integer_if(&self, name: &str) -> Option<u32> {
        self.integer_if(name).map(|number| u32::try_from(number).expect("the table bounds this argument to 32 bits"))
    }

    pub fn decimal(&self, name: &str) -> u32 {
        match self.values.get(name) {
            Some(Argument::Decimal(number)) => *number,
            _ => panic!("the table declares {name} as a required decimal number"),
        }
    }

    pub fn osd(&self, name: &str) -> OsdId {
        self.osds(name).first().copied().expect("parsing refuses an empty list")
    }

    pub fn osds(&self, name: &str) -> &[OsdId] {
        match self.values.get(name) {
            Some(Argument::Osds(osds)) => osds,
            _ => &[],
        }
    }

    pub fn words(&self, name: &str) -> &[String] {
        match self.values.get(name) {
            Some(Argument::Words(words)) => words,
            _ => &[],
        }
    }

    pub fn pg(&self, name: &str) -> PgId {
        match self.values.get(name) {
            Some(Argument::Pg(pg)) => *pg,
            _ => panic!("the table declares {name} as a required placement group"),
        }
    }

    pub fn flag(&self, name: &str) -> ClusterFlags {
        match self.values.get(name) {
            Some(Argument::Flag(flag)) => *flag,
            _ => panic!("the table declares {name} as a required flag"),
        }
    }

    pub fn client(&self, name: &str) -> ClientId {
        match self.values.get(name) {
            Some(Argument::Client(client)) => *client,
            _ => panic!("the table declares {name} as a required client"),
        }
    }

    pub fn entity_if(&self, name: &str) -> Option<&EntityName> {
        match self.values.get(name)? {
            Argument::Entity(entity) => Some(entity),
            _ => None,
        }
    }

    pub fn entity(&self, name: &str) -> &EntityName {
        self.entity_if(name).expect("the table declares this argument as a required entity")
    }

    pub fn is_confirmed(&self, name: &str) -> bool {
        self.values.get(name) == Some(&Argument::Confirm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_become_fixed_point_and_nonsense_nothing() {
        assert_eq!(parse_decimal("1"), Some(0x10000));
        assert_eq!(parse_decimal("0.5"), Some(0x8000));
        assert_eq!(parse_decimal(".5"), Some(0x8000));
        assert_eq!(parse_decimal("0.00002"), Some(1));
        assert_eq!(parse_decimal("65535.99999"), Some(0xffff_ffff));
        assert_eq!(parse_decimal("1.0000000001"), Some(0x10000));
        for wrong in ["", ".", "1.", "-1", "1e3", "65536", "1.0000000001x", "0x1"] {
            assert_eq!(parse_decimal(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn words_in_quotes_are_one() {
        let words = |text| quoted_words(text).map(|words| words.join("|"));
        assert_eq!(
            words("mon 'allow r'  osd \"allow \\\"a b\\\"\" x").as_deref(),
            Some("mon|allow r|osd|allow \"a b\"|x")
        );
        assert_eq!(words("''"), Some(String::new()));
        for open in ["'a", "\"a", "\"a\\"] {
            assert_eq!(words(open), None, "{open}");
        }
    }

    #[test]
    fn the_binder_quotes_exactly_the_lists_that_take_quotes() {
        for spec in all() {
            for argument in spec.arguments {
                let is_quoted = commands::list_item(spec.prefix, argument.name, "a") != "a";
                assert_eq!(is_quoted, argument.kind == ArgumentKind::QuotedWords, "{}", spec.prefix);
            }
        }
    }

    #[test]
    fn osds_have_two_spellings_and_a_bound() {
        assert_eq!(parse_osd("3"), Some(OsdId(3)));
        assert_eq!(parse_osd("osd.3"), Some(OsdId(3)));
        assert_eq!(parse_osd(&format!("osd.{}", limits::OSD_COUNT_MAX - 1)), Some(OsdId(limits::OSD_COUNT_MAX - 1)));
        assert_eq!(parse_osd(&format!("osd.{}", limits::OSD_COUNT_MAX)), None);
        assert_eq!(parse_osd("osd.x"), None);
    }
}
