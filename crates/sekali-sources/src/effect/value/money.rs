//! Turns an amount in minor units, such as cents, into the currency's main unit.

use std::collections::BTreeMap;

use iso_currency::Currency;
use sekali_db::{Cell, shift_decimal};

/// Returns the number of decimals of a currency.
/// `exceptions` has those in which the provider differs from ISO 4217.
pub(crate) fn exponent(currency: &str, exceptions: &BTreeMap<String, u8>) -> Option<u8> {
    let code = currency.trim().to_ascii_uppercase();
    exceptions
        .get(&code)
        .copied()
        .or_else(|| Currency::from_code(&code)?.exponent()?.try_into().ok())
}

/// Converts an amount exactly. The error says which of the two values is unusable.
pub(crate) fn to_main_units(
    amount: &Cell,
    currency: &Cell,
    exceptions: &BTreeMap<String, u8>,
) -> Result<Cell, String> {
    let places = currency
        .to_text()
        .and_then(|code| exponent(&code, exceptions))
        .ok_or_else(|| format!("{currency} is no known currency"))?;
    amount
        .to_text()
        .and_then(|text| shift_decimal(&text, places))
        .map(Cell::Raw)
        .ok_or_else(|| format!("the amount {amount} is not a number"))
}
