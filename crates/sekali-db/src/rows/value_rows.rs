//! The input rows of a bulk statement.

use crate::value::Value;

/// Rows of values, all of one width.
pub struct ValueRows<'v> {
    width: usize,
    values: Vec<Value<'v>>,
}

impl<'v> ValueRows<'v> {
    /// Creates an empty list with room for `len` rows of `width` values.
    pub fn with_capacity(width: usize, len: usize) -> Self {
        Self {
            width,
            values: Vec::with_capacity(width * len),
        }
    }

    /// Appends a row.
    pub fn push<const N: usize>(&mut self, row: [Value<'v>; N]) {
        debug_assert_eq!(N, self.width, "wrong row width");
        self.values.extend(row);
    }

    /// Adds one row: the values of `first`, then those of `rest`.
    pub fn push_both<const N: usize, const M: usize>(
        &mut self,
        first: [Value<'v>; N],
        rest: [Value<'v>; M],
    ) {
        debug_assert_eq!(N + M, self.width, "wrong row width");
        self.values.extend(first.into_iter().chain(rest));
    }

    /// Adds one row whose width is only known at run time.
    pub fn push_values(&mut self, row: impl Iterator<Item = Value<'v>>) {
        let start = self.values.len();
        self.values.extend(row);
        debug_assert_eq!(self.values.len() - start, self.width, "wrong row width");
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len() / self.width
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &[Value<'v>]> {
        self.values.chunks_exact(self.width)
    }

    /// Returns the values of one column.
    pub(crate) fn column(&self, index: usize) -> impl Iterator<Item = Value<'v>> {
        self.values.iter().skip(index).step_by(self.width).copied()
    }
}

impl<'v> FromIterator<i64> for ValueRows<'v> {
    fn from_iter<T: IntoIterator<Item = i64>>(numbers: T) -> Self {
        Self {
            width: 1,
            values: numbers.into_iter().map(Value::Int).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Kind;

    #[test]
    fn column_returns_one_value_per_row() {
        let mut rows = ValueRows::with_capacity(2, 2);
        rows.push([1.into(), Value::Text("a")]);
        rows.push([2.into(), Value::Null(Kind::Text)]);
        let numbers: Vec<_> = rows.column(0).collect();
        assert!(matches!(numbers[..], [Value::Int(1), Value::Int(2)]));
        assert_eq!((rows.len(), rows.iter().len()), (2, 2));
    }
}
