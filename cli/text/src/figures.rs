//! Numbers, times and tables as humans read them.

use comfy_table::{CellAlignment, Table, presets::NOTHING};
pub use types::{format_count as count, format_size as bytes};

/// Formats milliseconds since the Unix epoch as `2026-11-23T16:20:00.123+0000`.
pub fn time(milliseconds: u64) -> String {
    // The cluster map's form has microseconds, which are always zero.
    map::views::timestamp(milliseconds).replace("000+0000", "+0000")
}

/// Which side of a column its cells stand at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Side {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

/// Rows under a head, in columns two spaces apart, without lines.
pub fn table(head: &[(&str, Side)], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(head.iter().map(|(name, _)| *name));
    for row in rows {
        table.add_row(row);
    }
    for (index, (_, side)) in head.iter().enumerate() {
        if let Some(column) = table.column_mut(index) {
            column.set_padding((0, 2));
            column.set_cell_alignment(match side {
                Side::Left => CellAlignment::Left,
                Side::Right => CellAlignment::Right,
            });
        }
    }
    table.to_string().lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// A table that has no heading if it has no rows. Scripts test `rbd`'s lists for being empty.
pub fn listing(head: &[(&str, Side)], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut rows = rows.into_iter().peekable();
    if rows.peek().is_some() { table(head, rows) } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates() {
        assert_eq!(time(0), "1970-01-01T00:00:00.000+0000");
        assert_eq!(time(951_782_400_000), "2000-02-29T00:00:00.000+0000");
        assert_eq!(time(1_795_446_000_123), "2026-11-23T15:00:00.123+0000");
        assert_eq!(time(4_102_444_799_999), "2099-12-31T23:59:59.999+0000");
    }

    #[test]
    fn columns_are_aligned() {
        let rows = [vec!["a".to_owned(), "1".to_owned()], vec!["long".to_owned(), "100".to_owned()]];
        let text = table(&[("NAME", Side::Left), ("SIZE", Side::Right)], rows);
        assert_eq!(text, "NAME  SIZE\na        1\nlong   100\n");
    }

    #[test]
    fn an_empty_listing_has_no_heading() {
        assert_eq!(listing(&[("NAME", Side::Left)], []), "");
        assert_eq!(listing(&[("NAME", Side::Left)], [vec!["a".to_owned()]]), "NAME\na\n");
    }
}
