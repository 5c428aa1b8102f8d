//! Parses a user's statement in one database's dialect, to find its parameters and its syntax tree.
//!
//! The databases disagree about what is quoted.
//! `$$a:b$$` is text on PostgreSQL, and `'it\'s :b'` and `# :b` have no parameter on MySQL.

use std::ops::Range;

use sqlparser::ast::Statement;
use sqlparser::dialect::{Dialect, GenericDialect, MySqlDialect, PostgreSqlDialect, SQLiteDialect};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

use super::parameter::ParameterKind;
use crate::convert::Vendor;

/// A statement in one database's syntax.
pub(super) struct ParsedStatement {
    /// Each use of a parameter: its byte range in the text, and the parameter's index among those
    /// of the effect.
    pub(super) uses: Vec<(Range<usize>, usize)>,
    /// `None` if the parser does not know the syntax.
    /// A placeholder in it is named by its index in `uses`.
    pub(super) tree: Option<Statement>,
}

impl ParsedStatement {
    /// Parses a statement. The error message is meant to follow the name of the statement's
    /// configuration key.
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

        // The generic dialect is a fallback, because a server may read quotes as the standard does,
        // as with `NO_BACKSLASH_ESCAPES`.
        let mut tokens = Tokenizer::new(dialect, text)
            .tokenize_with_location()
            .or_else(|_| Tokenizer::new(&GenericDialect {}, text).tokenize_with_location())
            .map_err(|error| error.to_string())?
            .into_iter();

        // Replace each `:name` with a placeholder token that the parser understands.
        let mut uses = Vec::new();
        let mut kept = Vec::new();
        while let Some(TokenWithSpan { token, span }) = tokens.next() {
            let token = match token {
                Token::SemiColon => {
                    return Err(
                        "write each statement as a separate list item, without ; in it".into(),
                    );
                }
                Token::Colon if let Some(range) = parameter_at(text, span.start) => {
                    let name = &text[range.start + 1..range.end];
                    let index = parameters
                        .iter()
                        .position(|(known, _)| known == name)
                        .ok_or_else(|| format!("there is no parameter for :{name}"))?;
                    uses.push((range, index));
                    // The next token is the name.
                    tokens.next();
                    Token::Placeholder((uses.len() - 1).to_string())
                }
                other => other,
            };
            kept.push(TokenWithSpan { token, span });
        }

        check_stays_in_transaction(&kept, vendor)?;

        let statements = Parser::new(dialect)
            .with_tokens_with_locations(kept)
            .parse_statements();
        Ok(Self {
            uses,
            tree: statements.ok().and_then(|mut all| all.pop()),
        })
    }

    /// Replaces each use of a parameter.
    /// Returns the SQL, and the byte range of each replacement in it.
    ///
    /// `placeholder` gets the number of the use, counted from 1, and the parameter's index.
    pub(super) fn render(
        &self,
        text: &str,
        placeholder: impl Fn(usize, usize) -> String,
    ) -> (String, Vec<Range<usize>>) {
        let mut sql = String::new();
        let mut replacements = Vec::new();
        let mut copied = 0;
        for (number, (range, index)) in (1..).zip(&self.uses) {
            sql.push_str(&text[copied..range.start]);
            let start = sql.len();
            sql.push_str(&placeholder(number, *index));
            replacements.push(start..sql.len());
            copied = range.end;
        }
        (sql + &text[copied..], replacements)
    }
}

/// Refuses a statement that ends Sekali's transaction, or that outlasts it.
///
/// After a commit, a failed attempt would keep its writes, and its retry would repeat them.
/// A procedure can commit too, but only its database could tell.
fn check_stays_in_transaction(tokens: &[TokenWithSpan], vendor: Vendor) -> Result<(), String> {
    const ENDINGS: [&str; 5] = ["begin", "start", "commit", "end", "rollback"];
    const COMMITS_ON_MYSQL: [&str; 6] = ["alter", "create", "drop", "lock", "rename", "truncate"];

    let mut words = tokens.iter().filter_map(|token| match &token.token {
        Token::Word(word) => Some(word.value.to_lowercase()),
        _ => None,
    });
    let [first, second] = std::array::from_fn(|_| words.next().unwrap_or_default());

    if ENDINGS.contains(&&*first) && second != "to" {
        return Err(format!(
            "remove `{first}`, because Sekali runs an event's statements in one transaction"
        ));
    }
    if vendor == Vendor::MySql && COMMITS_ON_MYSQL.contains(&&*first) && second != "temporary" {
        return Err(format!(
            "on MySQL, `{first}` commits the event's transaction, so a retry would repeat what ran \
             before it"
        ));
    }
    let is_for_transaction = ["local", "constraints"].contains(&&*second);
    if vendor == Vendor::Postgres && first == "set" && !is_for_transaction {
        return Err(
            "write `set local`, because `set` would also apply to later transactions".into(),
        );
    }
    Ok(())
}

/// Returns the byte range of `:name`, if a parameter starts at this line and column.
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
