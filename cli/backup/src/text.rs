//! Tables, sizes and times for people.

use backup_repository::Timestamp;
pub(crate) use cli_text::figures::bytes;
use cli_text::figures::{self, Side};

/// Text columns. Control characters, which names in a repository may hold, become spaces.
pub(crate) fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let cells = |row: [String; N]| row.map(|cell| cell.replace(char::is_control, " ")).to_vec();
    figures::table(&head.map(|title| (title, Side::Left)), rows.into_iter().map(cells))
}

/// In whole seconds.
pub(crate) fn time(milliseconds: u64) -> String {
    Timestamp::from_milliseconds(milliseconds - milliseconds % 1000).to_string()
}

/// In the largest unit that gives a whole number.
pub(crate) fn duration(milliseconds: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| milliseconds.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", milliseconds / size)
}

/// In the two largest units, such as `3h07m`.
pub(crate) fn age(milliseconds: u64) -> String {
    match milliseconds / 1000 {
        seconds @ 0..60 => format!("{seconds}s"),
        seconds @ 60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds @ 3600..86_400 => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{}d{:02}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

pub(crate) fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}
