//! Reads a user's statement as one database does: where its parameters are, and its syntax tree.
//!
//! The databases disagree about what is quoted. `$$a:b$$` is text on PostgreSQL, and `'it\'s :b'` and `# :b` have no
//! parameter on MySQL.

use std::ops::Range;

use sqlparser::ast::Statement;
use sqlparser::dialect::{Dialect, GenericDialect, MySqlDialect, PostgreSqlDialect, SQLiteDialect};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

use super::ParameterKind;
use crate::convert::Vendor;

/// A statement in one database's syntax.
pub(super) struct ParsedStatement {
    /// Each use of a parameter: its place in the text, and its index among the effect's parameters.
    pub(super) uses: Vec<(Range<usize>, usize)>,
    /// `None` if the parser does not know the syntax. A placeholder in it is named by its index in `uses`.
    pub(super) tree: Option<Statement>,
}

impl ParsedStatement {
    /// Reads a statement. The error is worded to follow the name of its configuration key.
    pub(super) fn of(
        text: &str,
        vendor: Vendor,
        parameters: &[(String, ParameterKind)],
    ) -> Result<Self, String> {
        let dialect: &dyn Dialect = match vendor {
            Vendor::Sqlite => &SQLiteDialect {},
            Vendor::Postgres => &PostgreSqlDialect {},
            Vendor::MySql => &MySqlDialect {},
        };
        // A server may be set to read quotes as the standard does, as with `NO_BACKSLASH_ESCAPES`.
        let mut tokens = Tokenizer::new(dialect, text)
            .tokenize_with_location()
            .or_else(|_| Tokenizer::new(&GenericDialect {}, text).tokenize_with_location())
            .map_err(|error| error.to_string())?
            .into_iter();
        let (mut uses, mut kept) = (Vec::new(), Vec::new());
        while let Some(TokenWithSpan { token, span }) = tokens.next() {
            let token = match token {
                Token::SemiColon => {
                    return Err(
                        "write each statement as a separate list item, without ; in it".into(),
                    );
                }
                Token::Colon if let Some(place) = parameter_at(text, span.start) => {
                    let name = &text[place.start + 1..place.end];
                    let index = parameters
                        .iter()
                        .position(|(known, _)| known == name)
                        .ok_or_else(|| format!("there is no parameter for :{name}"))?;
                    uses.push((place, index));
                    // The next token is the name.
                    tokens.next();
                    Token::Placeholder((uses.len() - 1).to_string())
                }
                other => other,
            };
            kept.push(TokenWithSpan { token, span });
        }
        let statements = Parser::new(dialect)
            .with_tokens_with_locations(kept)
            .parse_statements();
        Ok(Self {
            uses,
            tree: statements.ok().and_then(|mut all| all.pop()),
        })
    }

    /// Replaces each use of a parameter. `placeholder` gets the number of the use, from 1, and the parameter's index. Also
    /// returns where each replacement is.
    pub(super) fn render(
        &self,
        text: &str,
        placeholder: impl Fn(usize, usize) -> String,
    ) -> (String, Vec<Range<usize>>) {
        let (mut sql, mut places, mut copied) = (String::new(), Vec::new(), 0);
        for (number, (place, index)) in (1..).zip(&self.uses) {
            sql.push_str(&text[copied..place.start]);
            let start = sql.len();
            sql.push_str(&placeholder(number, *index));
            places.push(start..sql.len());
            copied = place.end;
        }
        (sql + &text[copied..], places)
    }
}

/// Returns the place of `:name`, if one starts at this location.
fn parameter_at(text: &str, at: Location) -> Option<Range<usize>> {
    let [line, column] = [at.line, at.column].map(|number| usize::try_from(number).ok());
    let before = text.split_inclusive('\n').take(line?.checked_sub(1)?);
    let line_start: usize = before.map(str::len).sum();
    let (offset, _) = text[line_start..]
        .char_indices()
        .nth(column?.checked_sub(1)?)?;
    let start = line_start + offset;
    let name = text[start..].strip_prefix(':')?;
    let rest = name.trim_start_matches(|next: char| next.is_ascii_alphanumeric() || next == '_');
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        .then_some(start..text.len() - rest.len())
}
