//! The tables of the group tools: left-aligned columns with a space between them, after an empty line.

use std::collections::BTreeMap;
use std::io::{self, Write};

use crate::admin::TopicPartition;
use crate::client::Node;
use crate::java;

/// The cell for a value that is not known.
pub const NONE: &str = "-";

/// A table that is built column by column.
pub struct Table<'a, R> {
    rows: &'a [R],
    /// The cells of the header, then of each row.
    lines: Vec<Vec<String>>,
}

impl<'a, R> Table<'a, R> {
    pub fn new(rows: &'a [R]) -> Table<'a, R> {
        Table { rows, lines: vec![Vec::new(); rows.len() + 1] }
    }

    /// Adds a column that is as wide as its widest cell, and at least `width_min`.
    pub fn fit(&mut self, title: &str, width_min: usize, cell: &dyn Fn(&R) -> String) {
        let width = self.rows.iter().map(|row| cell(row).chars().count()).fold(width_min, usize::max);
        self.fixed(title, width, cell);
    }

    /// Adds a column of this width. A longer cell shifts the rest of its line.
    pub fn fixed(&mut self, title: &str, width: usize, cell: &dyn Fn(&R) -> String) {
        let cells = std::iter::once(title.to_owned()).chain(self.rows.iter().map(cell));
        for (line, cell) in self.lines.iter_mut().zip(cells) {
            // Not `{:<width$}`, which panics above 65,535: a member's assignment can be longer.
            let padding = " ".repeat(width.saturating_sub(cell.chars().count()));
            line.push(cell + &padding);
        }
    }

    /// Adds a column without padding.
    pub fn last(&mut self, title: &str, cell: &dyn Fn(&R) -> String) {
        self.fixed(title, 0, cell);
    }

    pub fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out)?;
        self.print_lines(out)
    }

    /// Prints the table without the empty line before it.
    pub fn print_lines(&self, out: &mut dyn Write) -> io::Result<()> {
        self.lines.iter().try_for_each(|line| writeln!(out, "{}", line.join(" ")))
    }
}

/// The cell for an optional value.
pub fn or_none(value: Option<impl ToString>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

/// A coordinator as Kafka 4 prints it.
pub fn coordinator(node: &Node) -> String {
    format!("{}:{}  ({})", node.address.host, node.address.port, node.id)
}

/// Each topic with its partitions as `0,1,2`, both in order.
pub fn partitions_by_topic(topic_partitions: &[TopicPartition]) -> BTreeMap<&str, String> {
    let listed = |(topic, mut partitions): (_, Vec<i32>)| {
        partitions.sort_unstable();
        (topic, java::join(partitions, ","))
    };
    crate::admin::by_topic(topic_partitions).into_iter().map(listed).collect()
}

/// An assignment as Kafka 4 prints it: `other:2;topic:0,1`.
pub fn assignment(topic_partitions: &[TopicPartition]) -> String {
    let topics = partitions_by_topic(topic_partitions).into_iter();
    let mut topics: Vec<String> = topics.map(|(topic, partitions)| format!("{topic}:{partitions}")).collect();
    topics.sort();
    topics.join(";")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(rows: &[&str]) -> String {
        let mut table = Table::new(rows);
        table.fit("A", 3, &|row| (*row).to_owned());
        table.fixed("B", 3, &|row| (*row).to_owned());
        table.last("C", &|row| row.len().to_string());
        let mut out = Vec::new();
        table.print(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn only_fitted_columns_grow() {
        assert_eq!(printed(&[]), "\nA   B   C\n");
        assert_eq!(printed(&["é", "longer"]), "\nA      B   C\né      é   2\nlonger longer 6\n");
    }

    #[test]
    fn a_cell_may_be_wider_than_a_format_width() {
        assert!(printed(&[&"x".repeat(70_000)]).ends_with(" 70000\n"));
    }

    #[test]
    fn an_assignment_is_sorted_as_text() {
        let topic_partitions =
            [TopicPartition::new("t", 10), TopicPartition::new("t-1", 2), TopicPartition::new("t", 9)];
        assert_eq!(assignment(&topic_partitions), "t-1:2;t:9,10");
    }
}
