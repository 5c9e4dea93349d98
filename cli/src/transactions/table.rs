//! Prints tables like `kafka-transactions.sh`: each cell is padded to the widest in its column, and followed by a tab.

use std::io::{self, Write};

/// # Errors
/// If writing to the output fails.
pub fn print<const N: usize>(out: &mut dyn Write, header: [&str; N], rows: &[[String; N]]) -> io::Result<()> {
    let mut widths = header.map(width);
    for row in rows {
        for (widest, cell) in widths.iter_mut().zip(row) {
            *widest = width(cell).max(*widest);
        }
    }
    let mut line = |cells: [&str; N]| {
        for (cell, widest) in cells.iter().zip(widths) {
            write!(out, "{cell}{:1$}\t", "", widest - width(cell))?;
        }
        writeln!(out)
    };
    line(header)?;
    rows.iter().try_for_each(|row| line(row.each_ref().map(String::as_str)))
}

/// The length in UTF-16 code units, like Java's `String.length`.
fn width(text: &str) -> usize {
    text.encode_utf16().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut out = Vec::new();
        let rows = [["1".to_owned(), "längst".to_owned()], ["22222".to_owned(), String::new()]];
        print(&mut out, ["Id", "Name"], &rows).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "Id   \tName  \t\n1    \tlängst\t\n22222\t      \t\n");
    }
}
