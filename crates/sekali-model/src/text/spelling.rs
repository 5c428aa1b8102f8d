//! Finds the name that a user has probably meant.

/// Counts the letters that have to be added, removed, replaced or swapped to turn one name into
/// another. Case is ignored.
pub fn typos(one: &str, other: &str) -> usize {
    strsim::damerau_levenshtein(&one.to_lowercase(), &other.to_lowercase())
}

/// Returns the known name with the fewest typos. If several are equally near, returns the first.
pub fn nearest<'k>(name: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    known.into_iter().min_by_key(|known| typos(name, known))
}

/// Returns the nearest name, unless it has more than `max_typos`.
pub fn nearest_within<'k>(
    max_typos: usize,
    name: &str,
    known: impl IntoIterator<Item = &'k str>,
) -> Option<&'k str> {
    nearest(name, known).filter(|near| typos(name, near) <= max_typos)
}

/// Returns whether a name is a known one in another spelling, or with one wrong letter.
///
/// A different final digit or `s` is no typo: `line2` and `refunds` are other fields than `line1`
/// and `refund`.
pub fn looks_like_typo(name: &str, known: &str) -> bool {
    const MIN_LEN: usize = 5;
    let stem = |text: &str| {
        text.trim_end_matches(|last: char| last == 's' || last.is_ascii_digit())
            .to_owned()
    };
    match typos(&name.replace('_', ""), &known.replace('_', "")) {
        0 => true,
        1 => known.len() >= MIN_LEN && stem(name) != stem(known),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_despite_its_case_and_a_swap_but_not_beyond_the_limit() {
        let known = ["orders", "customers"];
        assert_eq!(nearest_within(1, "Odrers", known), Some("orders"));
        assert_eq!(nearest_within(1, "custom", known), None);
        assert_eq!(nearest("custom", known), Some("customers"));
    }
}
