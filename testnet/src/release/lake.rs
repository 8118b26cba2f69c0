//! The columns and row counts of a lake, read from the footers of its Parquet files (Thrift's compact protocol).

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::transcript::Facts;
use crate::audit::list_files_recursively;

/// Field ids of Parquet's `FileMetaData`.
const SCHEMA: i64 = 2;
const ROWS: i64 = 3;
/// Field ids of its `SchemaElement`.
const PHYSICAL_TYPE: i64 = 1;
const NAME: i64 = 4;
const CONVERTED_TYPE: i64 = 6;

/// The columns that all files of a table have, with Parquet's numbers for their types, and the rows of the `pinned` tables.
pub(super) fn collect_facts(lake: &Path, pinned: &[&str]) -> Result<Facts> {
    let mut tables: BTreeMap<String, (Facts, i64)> = BTreeMap::new();
    for file in list_files_recursively(lake)?.iter().filter(|file| file.extension().is_some_and(|end| end == "parquet"))
    {
        let table = file.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
        let footer =
            parse_footer(&std::fs::read(file)?).with_context(|| format!("`{}` is not Parquet", file.display()))?;
        let Some(Thrift::List(schema)) = footer.field(SCHEMA) else { bail!("`{}` has no schema", file.display()) };
        let columns: Facts = schema.iter().filter_map(|element| describe_column(&table, element)).collect();

        let (common, rows) = tables.entry(table.into_owned()).or_insert_with(|| (columns.clone(), 0));
        common.retain(|column| columns.contains(column));
        *rows += footer.number_field(ROWS).unwrap_or(0);
    }

    let of_table = |(table, (columns, rows)): (String, (Facts, i64))| {
        columns.into_iter().chain(pinned.contains(&table.as_str()).then(|| format!("{table} rows = {rows}")))
    };
    Ok(tables.into_iter().flat_map(of_table).collect())
}

/// Nothing for the root of the schema, which has no type.
fn describe_column(table: &str, element: &Thrift) -> Option<String> {
    let Thrift::Text(name) = element.field(NAME)? else { return None };
    let meaning = element.number_field(CONVERTED_TYPE).map(|converted| format!(" as {converted}")).unwrap_or_default();
    Some(format!("{table}.{name} type {}{meaning}", element.number_field(PHYSICAL_TYPE)?))
}

fn parse_footer(file: &[u8]) -> Option<Thrift> {
    let (rest, length) = file.strip_suffix(b"PAR1")?.split_last_chunk()?;
    let start = rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?;
    Thrift::read_struct(&mut &rest[start..])
}

/// The kinds of values that these footers have.
enum Thrift {
    Number(i64),
    Text(String),
    List(Vec<Thrift>),
    Struct(BTreeMap<i64, Thrift>),
}

impl Thrift {
    fn field(&self, id: i64) -> Option<&Self> {
        if let Self::Struct(fields) = self { fields.get(&id) } else { None }
    }

    fn number_field(&self, id: i64) -> Option<i64> {
        if let Self::Number(number) = self.field(id)? { Some(*number) } else { None }
    }

    /// Reads a value of the type with this number.
    fn read_value(kind: u8, input: &mut &[u8]) -> Option<Self> {
        Some(match kind {
            // A Boolean field has its value in its type.
            1 | 2 => Self::Number(i64::from(kind == 1)),
            3 => Self::Number(i64::from(*input.split_off_first()?)),
            4..=6 => Self::Number(read_zigzag(input)?),
            8 => {
                let length = usize::try_from(read_varint(input)?).ok()?;
                Self::Text(String::from_utf8_lossy(input.split_off(..length)?).into_owned())
            }
            9 => {
                let header = *input.split_off_first()?;
                let length = if header >> 4 == 15 { read_varint(input)? } else { u64::from(header >> 4) };
                Self::List((0..length).map(|_| Self::read_value(header & 15, input)).collect::<Option<_>>()?)
            }
            12 => Self::read_struct(input)?,
            _ => return None,
        })
    }

    fn read_struct(input: &mut &[u8]) -> Option<Self> {
        let mut fields = BTreeMap::new();
        let mut id = 0;
        loop {
            let header = *input.split_off_first()?;
            if header == 0 {
                return Some(Self::Struct(fields));
            }
            id = if header >> 4 == 0 { read_zigzag(input)? } else { id + i64::from(header >> 4) };
            fields.insert(id, Self::read_value(header & 15, input)?);
        }
    }
}

/// Seven bits a byte, the lowest first.
fn read_varint(input: &mut &[u8]) -> Option<u64> {
    let length = input.iter().position(|byte| byte & 0x80 == 0)? + 1;
    Some(input.split_off(..length)?.iter().rev().fold(0, |number, byte| (number << 7) | u64::from(byte & 0x7f)))
}

/// Zigzag encoding: the lowest bit is the sign.
fn read_zigzag(input: &mut &[u8]) -> Option<i64> {
    let number = read_varint(input)?;
    Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
}
