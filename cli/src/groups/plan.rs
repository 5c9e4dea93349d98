//! A reset plan as CSV: `topic,partition,offset` for one group, `group,topic,partition,offset` for several.
//!
//! It is written in the format of Kafka's tool. The reader also accepts what spreadsheets save: semicolons or
//! tabs as separators, a header line, and empty cells and lines.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::Failure;
use super::reset::Plans;
use crate::admin::TopicPartition;

/// A partition's entry in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Given {
    pub offset: i64,
    pub line: usize,
}

/// The partitions of each group that a file names.
pub type File = BTreeMap<String, BTreeMap<TopicPartition, Given>>;

/// The target offsets of one group's partitions.
pub fn offsets(topic_partitions: &BTreeMap<TopicPartition, Given>) -> BTreeMap<TopicPartition, i64> {
    topic_partitions.iter().map(|(topic_partition, given)| (topic_partition.clone(), given.offset)).collect()
}

/// Writes one line per partition.
pub fn to_csv(plans: &Plans, one_group: bool) -> String {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for (group, offsets) in plans {
        for (TopicPartition { topic, partition }, offset) in offsets {
            let cells: [&str; 4] = [group, topic, &partition.to_string(), &offset.to_string()];
            writer.write_record(&cells[usize::from(one_group)..]).expect("the records have one length");
        }
    }
    String::from_utf8_lossy(&writer.into_inner().expect("writing to memory cannot fail")).into_owned()
}

/// Parses either form. The short form requires exactly one selected group.
///
/// # Errors
/// Names the first line that has neither form, has an ambiguous number, or contradicts another line.
pub fn from_csv(text: &str, groups: &[String]) -> Result<File, Failure> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty()).peekable();
    // Skip a spreadsheet's `sep=` line. The separator is detected from the next line.
    lines.next_if(|(line, _)| line.trim_end_matches([',', ';', '\t']) == "sep=");
    let separator = lines.peek().map_or(b',', |(line, _)| separator(line));
    let named = lines.peek().and_then(|(line, _)| Columns::named(&fields(line, separator)));
    let mut file = File::new();
    for (text, line) in lines.skip(usize::from(named.is_some())) {
        let refused = |why: String| Failure::message(format!("Line {line} of the reset plan {why}"));
        let cells = fields(text, separator);
        if cells.is_empty() {
            continue;
        }
        let columns = named.or_else(|| Columns::counted(cells.len()));
        let group = columns.and_then(|columns| match (columns.group, groups) {
            (Some(column), _) => cells.get(column),
            (None, [group]) => Some(group),
            (None, _) => None,
        });
        let (Some(columns), Some(group)) = (columns, group) else {
            return Err(refused(format!(
                "is neither topic,partition,offset (for one --group) nor group,topic,partition,offset: {text}"
            )));
        };
        let (topic_partition, offset) = columns.read(&cells).map_err(refused)?;
        let before =
            file.entry(group.clone()).or_default().insert(topic_partition.clone(), Given { offset, line });
        if let Some(before) = before.filter(|before| before.offset != offset) {
            return Err(refused(format!(
                "resets {topic_partition} to {offset}, but line {} resets it to {}: remove one of them",
                before.line, before.offset
            )));
        }
    }
    Ok(file)
}

/// Detects the separator of a line: a comma, or what spreadsheets use in locales with a decimal comma. A
/// group id may contain any of these characters.
fn separator(line: &str) -> u8 {
    let cells = |separator: &u8| fields(line, *separator);
    let is_plan = |separator: &u8| {
        let cells = cells(separator);
        let counted = Columns::counted(cells.len());
        Columns::named(&cells).is_some() || counted.is_some_and(|columns| columns.read(&cells).is_ok())
    };
    let known = *b",;\t";
    let clear = known.into_iter().find(is_plan);
    clear.or_else(|| known.into_iter().rev().max_by_key(|separator| cells(separator).len())).unwrap_or(b',')
}

/// The column index of each field.
#[derive(Debug, Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
}

impl Columns {
    fn counted(cells: usize) -> Option<Columns> {
        match cells {
            3 => Some(Columns { group: None, topic: 0, partition: 1, offset: 2 }),
            4 => Some(Columns { group: Some(0), topic: 1, partition: 2, offset: 3 }),
            _ => None,
        }
    }

    /// Parses a header line with the column names that this tool's tables use.
    fn named(cells: &[String]) -> Option<Columns> {
        let names: Vec<String> =
            cells.iter().map(|cell| cell.to_lowercase().replace(['-', '_', ' '], "")).collect();
        let column =
            |known: &[&str]| known.iter().find_map(|known| names.iter().position(|name| name == known));
        Some(Columns {
            group: column(&["group", "groupid", "consumergroup"]),
            topic: column(&["topic"])?,
            partition: column(&["partition"])?,
            offset: column(&["newoffset", "offset", "currentoffset"])?,
        })
    }

    fn read(self, cells: &[String]) -> Result<(TopicPartition, i64), String> {
        let cell = |column: usize| cells.get(column).map_or("", String::as_str);
        let partition = number(cell(self.partition), "partition")?;
        Ok((TopicPartition::new(cell(self.topic), partition), number(cell(self.offset), "offset")?))
    }
}

/// Parses a number without thousands separators or an exponent. 1.234 means 1234 in one locale and about 1 in
/// another, and 1.23E+11 has been rounded.
fn number<N: FromStr>(cell: &str, what: &str) -> Result<N, String> {
    let digits = cell.strip_suffix(".0").unwrap_or(cell);
    digits.parse().map_err(|_not_whole| match cell.contains(|letter: char| letter.is_ascii_digit()) {
        true => format!(
            "has an invalid {what} {cell}: use digits only (in a spreadsheet, format the column as a number \
             without decimals and thousands separators)"
        ),
        false => format!(
            "has `{cell}` instead of a numeric {what}; if this is a header line, name the columns topic, \
             partition and offset"
        ),
    })
}

/// Splits a line into fields with RFC 4180 quoting. Trims each field, and drops trailing empty ones.
fn fields(line: &str, separator: u8) -> Vec<String> {
    let mut reader =
        csv::ReaderBuilder::new().has_headers(false).delimiter(separator).from_reader(line.as_bytes());
    let record = reader.records().flatten().next().unwrap_or_default();
    // In `a, "b"` the library leaves the quotes in the field, because it begins with a blank.
    let trimmed = |field: &str| {
        field.trim_matches(|c: char| c.is_whitespace() || c == '"' && field.starts_with(' ')).to_owned()
    };
    let mut fields = Vec::from_iter(record.iter().map(trimmed));
    while fields.pop_if(|field| field.is_empty()).is_some() {}
    fields
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    /// The plan of each group, or the error message.
    fn read(text: &str, groups: &[&str]) -> Result<Plans, String> {
        let groups: Vec<String> = groups.iter().map(|&group| group.to_owned()).collect();
        let file = from_csv(text, &groups).map_err(|failure| failure.text())?;
        Ok(file.iter().map(|(group, topic_partitions)| (group.clone(), offsets(topic_partitions))).collect())
    }

    fn plans(group: &str) -> Plans {
        Plans::from([(
            group.to_owned(),
            BTreeMap::from([(TopicPartition::new("t", 0), 5), (TopicPartition::new("t", 1), 7)]),
        )])
    }

    #[test]
    fn a_plan_is_written_as_kafka_writes_it() {
        assert_eq!(to_csv(&plans("g"), true), "t,0,5\nt,1,7\n");
        assert_eq!(to_csv(&plans("a,b\"c"), false), "\"a,b\"\"c\",t,0,5\n\"a,b\"\"c\",t,1,7\n");
        assert_eq!(read("t,0,5\nt,1,7\n", &["g"]), Ok(plans("g")));
    }

    proptest! {
        #[test]
        fn a_plan_round_trips_through_csv(
            plans in btree_map("\\PC{0,9}".prop_map(|group| group.trim().to_owned()), btree_map(
                ("[a-zA-Z0-9._-]{1,9}", 0..i32::MAX).prop_map(|(topic, partition)| TopicPartition::new(&topic, partition)),
                0..i64::MAX,
                1..4,
            ), 0..4),
        ) {
            prop_assert_eq!(read(&to_csv(&plans, false), &[]), Ok(plans));
        }

        #[test]
        fn arbitrary_text_causes_no_panic(text in "[\\PC\r\n,;\t\"0-9]{0,60}") {
            let _ = read(&text, &["g"]);
        }
    }

    #[test]
    fn a_plan_is_read_as_spreadsheets_save_it() {
        for text in [
            "t,0,5\r\nt,1,7\r\n",
            "t,0,5\rt,1,7\r",
            "t;0;5\nt;1;7\n;;\n",
            "g;t;0;5\ng;t;1;7\n",
            "t\t0\t5\nt\t1\t7",
            "sep=;\nTopic;Partition;Offset\nt;0;5\nt;1;7\n",
            "\"t\",\"0\",\"5\"\n\n t , \"1\" , 7 ,,\n,,,,\n \n",
            "t,0,5.0\nt,1,7.0\n",
            "Topic,Partition,Offset\nt,0,5\nt,1,7\n",
            "\nPARTITION;NEW-OFFSET;TOPIC\n0;5;t\n1;7;t\n",
            "GROUP,TOPIC,PARTITION,CURRENT-OFFSET,LOG-END-OFFSET,LAG\ng,t,0,5,9,4\ng,t,1,7,9,2\n",
        ] {
            assert_eq!(read(text, &["g"]), Ok(plans("g")), "{text}");
        }
        assert_eq!(read("group;topic;partition;offset\ng;t;0;5\ng;t;1;7\n", &["g", "h"]), Ok(plans("g")));
    }

    #[test]
    fn an_invalid_line_is_reported() {
        let refused = |text: &str| read(text, &["g"]).unwrap_err();
        assert!(
            refused("t,0,5\nt,5\n").starts_with("Line 2 of the reset plan is neither topic,partition,offset")
        );
        assert!(
            refused("\nt,0,5\n\nt,x,5\n")
                .starts_with("Line 4 of the reset plan has `x` instead of a numeric")
        );
        assert!(
            refused("Thema;Teil;Stand\nt;0;5\n").ends_with("name the columns topic, partition and offset")
        );
        assert!(read("t,0,5\n", &[]).is_err() && read("t,0,5\n", &["g", "h"]).is_err());
        assert!(read("topic,partition,offset\nt,0,5\n", &["g", "h"]).is_err());
    }

    #[test]
    fn an_ambiguous_number_is_rejected() {
        for offset in ["1.234", "\"1,234\"", "1 234", "1.23E+11", "5,0"] {
            let refusal = read(&format!("t;0;5\nt;1;{offset}\n"), &["g"]).unwrap_err();
            let value = offset.trim_matches('"');
            assert!(
                refusal.starts_with(&format!(
                    "Line 2 of the reset plan has an invalid offset {value}: use digits"
                ))
            );
        }
        let twice = read("t,0,5\nt,1,7\nt,0,6\n", &["g"]).unwrap_err();
        assert_eq!(
            twice,
            "Line 3 of the reset plan resets t-0 to 6, but line 1 resets it to 5: remove one of them"
        );
        assert_eq!(read("t,0,5\nt,1,7\nt,0,5\n", &["g"]), Ok(plans("g")));
    }
}
