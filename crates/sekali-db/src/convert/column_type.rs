//! The families of column types, read from the names that the catalogues give them.

use std::ops::RangeInclusive;

/// The database product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vendor {
    Sqlite,
    Postgres,
    MySql,
}

/// A family of column types with the same conversion rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ColumnType {
    /// Text of any kind.
    Text {
        /// The maximum length, if the column has one.
        max_chars: Option<usize>,
    },
    /// Whole numbers in a range.
    Integer(RangeInclusive<i128>),
    /// Decimals and floats.
    Number {
        /// How many digits always fit before the point.
        whole_digits: i32,
        /// How many digits fit after the point, if the type says.
        scale: Option<i32>,
    },
    /// True or false.
    Boolean,
    /// MySQL's `tinyint(1)`, which is used both as a boolean and as a number.
    Flag(RangeInclusive<i128>),
    /// An enum, with its labels.
    Enum(Vec<String>),
    /// MySQL's `set`.
    Set,
    /// A day.
    Date,
    /// A day with a time.
    Timestamp {
        /// Whether the database converts from other time zones.
        has_zone: bool,
    },
    /// A UUID.
    Uuid,
    /// A JSON value.
    Json,
    /// PostgreSQL's `bytea`, and MySQL's binary strings.
    Bytes,
    /// PostgreSQL's array of another type.
    Array(Box<Self>),
    /// A computed column, which cannot be written.
    Computed,
    /// Anything else, such as `inet`. The value is passed on for the database to parse.
    #[default]
    Other,
}

impl ColumnType {
    /// Reads a type such as `bigint unsigned`, `numeric(12,2)`, `enum('a','b')` or `text[]`.
    pub(crate) fn parse(declared: &str, vendor: Vendor) -> Self {
        if let Some(element) = declared.strip_suffix("[]") {
            return match vendor {
                Vendor::Postgres => Self::Array(Box::new(Self::parse(element, vendor))),
                _ => Self::Other,
            };
        }

        let lower = declared.to_ascii_lowercase();
        let mut words = lower
            .split([' ', '(', ',', ')'])
            .filter(|word| !word.is_empty());
        let name = words.next().unwrap_or_default();
        // SQLite ignores sizes.
        let sizes: Vec<i32> = words
            .filter_map(|word| word.parse().ok())
            .filter(|_| vendor != Vendor::Sqlite)
            .collect();

        let range = |bits: u32| match vendor {
            Vendor::Sqlite => i64::MIN.into()..=i64::MAX.into(),
            _ if lower.contains("unsigned") => 0..=(1 << bits) - 1,
            _ => -(1 << (bits - 1))..=(1 << (bits - 1)) - 1,
        };

        match name {
            "" | "text" | "citext" | "tinytext" | "mediumtext" | "longtext" | "char"
            | "varchar" | "character" => Self::Text {
                max_chars: sizes.first().and_then(|size| (*size).try_into().ok()),
            },
            "tinyint" if lower.contains("(1)") => Self::Flag(range(8)),
            "tinyint" => Self::Integer(range(8)),
            "smallint" => Self::Integer(range(16)),
            "mediumint" => Self::Integer(range(24)),
            "int" | "integer" => Self::Integer(range(32)),
            // SQLite keeps the name that the table was created with.
            "bigint" | "int2" | "int4" | "int8" => Self::Integer(range(64)),
            "numeric" | "decimal" | "real" | "float" | "double" => Self::Number {
                whole_digits: match sizes[..] {
                    [precision, scale] => precision - scale,
                    _ => f32::MAX_10_EXP,
                },
                scale: sizes.get(1).copied(),
            },
            "bool" | "boolean" => Self::Boolean,
            "bit" if sizes == [1] => Self::Boolean,
            "enum" if vendor != Vendor::Sqlite => Self::Enum(labels(declared)),
            "set" if vendor == Vendor::MySql => Self::Set,
            "date" => Self::Date,
            "timestamp" | "timestamptz" | "datetime" => Self::Timestamp {
                has_zone: vendor == Vendor::Postgres && lower.ends_with("with time zone"),
            },
            "uuid" => Self::Uuid,
            "json" | "jsonb" => Self::Json,
            "bytea" if vendor == Vendor::Postgres => Self::Bytes,
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob"
                if vendor == Vendor::MySql =>
            {
                Self::Bytes
            }
            _ => Self::Other,
        }
    }

    /// Returns whether a column of this type holds digits after the point.
    /// `declared` is the type with its sizes.
    pub(crate) fn has_decimals(&self, declared: &str) -> bool {
        matches!(self, Self::Number { .. }) && !declared.replace(' ', "").contains(",0)")
    }

    /// Returns whether the column holds numbers.
    /// Booleans count, because MySQL and SQLite store them as numbers.
    pub fn is_numeric(&self) -> bool {
        matches!(
            self,
            Self::Integer(_) | Self::Number { .. } | Self::Boolean | Self::Flag(_)
        )
    }
}

/// Returns the labels of a type such as `enum('a','b')`.
fn labels(declared: &str) -> Vec<String> {
    let list = declared
        .strip_prefix("enum('")
        .and_then(|list| list.strip_suffix("')"));
    list.iter()
        .flat_map(|list| list.split("','"))
        .map(|label| label.replace("''", "'"))
        .collect()
}
