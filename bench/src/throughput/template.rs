//! Fills the templates in `bench/bodies`, whose README lists the placeholders.
//!
//! The sender shares the processors with what it measures.
//! So a template is parsed once, and a repeated value is copied.

use std::fmt::Write as _;
use std::ops::Range;

use fastrand::Rng;
use jiff::Timestamp;

use crate::error::Result;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bodies");

const WORDS: &str = "about account action adapter after agree almond always amber anchor answer apple around autumn bamboo \
    basket because before between birch blanket bottle branch breeze bridge bright broken buffer button cactus candle canvas \
    carbon castle cedar change channel cherry circle client cloud cobalt coffee column common copper coral cotton create crystal \
    current daisy default delete denim desert detail double driver during early eleven ember empty engine error event every \
    fabric falcon feature fern field filter final flower follow forest format fossil garden gentle ginger glass golden granite \
    gravel handle harbor hazel header helmet hidden honey import indigo inside island ivory jacket jasmine kettle kitchen ladder \
    lantern later leather lemon letter limit linen little locale maple marble market meadow member merge method middle mirror \
    module morning native needle never number object ocean olive option orange orchard output packet paper parser pebble pepper \
    pillow planet pocket prairie query quiet rabbit reader remove render report result return ribbon river rocket saddle sample \
    scarf second server shadow should signal silver simple socket spring spruce station stone stream string summer sunset switch \
    system table thread timber timeout travel tunnel under update valley value velvet version village violet walnut window winter \
    without wooden worker yellow zipper";

/// A parsed template.
pub(crate) struct Template {
    pieces: Vec<Piece>,
    words: Vec<&'static str>,
}

/// What identifies an event in its body.
pub(crate) struct Identity<'i> {
    pub(crate) id: &'i str,
    pub(crate) entity: usize,
    pub(crate) number: usize,
    pub(crate) time: Timestamp,
}

enum Piece {
    Text(String),
    Id,
    Entity,
    Number,
    Unix,
    Time,
    Date,
    /// This many characters of an alphabet.
    Random(&'static [u8], usize),
    Words(usize),
    /// The value of the piece at this index.
    Same(usize),
}

impl Template {
    pub(crate) fn read(name: &str, is_indented: bool) -> Result<Self> {
        let text = with_includes(name, "")?;
        let text = if is_indented {
            text
        } else {
            text.replace('\n', "")
        };
        let (mut pieces, mut named) = (Vec::new(), Vec::<(&str, usize)>::new());
        let mut rest = text.as_str();
        while let Some((before, placeholder, after)) = split(rest, "${") {
            pieces.push(Piece::Text(before.to_owned()));
            if let Some((_, index)) = named.iter().find(|(other, _)| *other == placeholder) {
                pieces.push(Piece::Same(*index));
            } else {
                let words: Vec<&str> = placeholder.split(' ').collect();
                // Only a random value without a name differs from one place to the next.
                if words.len() != 2 {
                    named.push((placeholder, pieces.len()));
                }
                pieces.push(Piece::parse(&words)?);
            }
            rest = after;
        }
        pieces.push(Piece::Text(rest.to_owned()));
        let words = WORDS.split_whitespace().collect();
        Ok(Self { pieces, words })
    }

    /// Returns the body of an event. The same number gives the same body.
    pub(crate) fn fill(&self, event: &Identity<'_>) -> String {
        let mut rng = Rng::with_seed(event.number as u64);
        let mut body = String::with_capacity(24 << 10);
        let mut places: Vec<Range<usize>> = Vec::with_capacity(self.pieces.len());
        for piece in &self.pieces {
            let start = body.len();
            // Writing to a `String` cannot fail.
            match piece {
                Piece::Text(text) => body.push_str(text),
                Piece::Id => body.push_str(event.id),
                Piece::Entity => drop(write!(body, "{:06}", event.entity)),
                Piece::Number => drop(write!(body, "{}", event.number)),
                Piece::Unix => drop(write!(body, "{}", event.time.as_second())),
                Piece::Time => drop(write!(body, "{}", event.time)),
                Piece::Date => {
                    let date = Timestamp::from_second(rng.i64(1_600_000_000..1_700_000_000));
                    let _ = write!(body, "{}", date.unwrap_or_default());
                }
                Piece::Random(alphabet, len) => {
                    // A number must not start with the alphabet's zero.
                    let first = |place: usize| usize::from(place == 0);
                    body.extend((0..*len).map(|place| {
                        char::from(alphabet[rng.usize(first(place)..alphabet.len())])
                    }));
                }
                Piece::Words(len) => {
                    for _ in 0..*len {
                        body.push_str(self.words[rng.usize(..self.words.len())]);
                        body.push(' ');
                    }
                    body.pop();
                }
                Piece::Same(index) => body.extend_from_within(places[*index].clone()),
            }
            places.push(start..body.len());
        }
        body
    }
}

impl Piece {
    fn parse(words: &[&str]) -> Result<Self> {
        const TOKEN: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
        Ok(match words {
            ["id"] => Self::Id,
            ["entity"] => Self::Entity,
            ["number"] => Self::Number,
            ["unix"] => Self::Unix,
            ["time"] => Self::Time,
            ["date", ..] => Self::Date,
            ["digits", len, ..] => Self::Random(&TOKEN[..10], len.parse()?),
            ["hex", len, ..] => Self::Random(&TOKEN[..16], len.parse()?),
            ["token", len, ..] => Self::Random(TOKEN, len.parse()?),
            ["words", len, ..] => Self::Words(len.parse()?),
            _ => return Err(format!("there is no placeholder {}", words.join(" ")).into()),
        })
    }
}

fn with_includes(name: &str, argument: &str) -> Result<String> {
    let file = std::fs::read_to_string(format!("{FOLDER}/{name}.template"))?;
    let mut text = file.trim_end().replace('%', argument);
    while let Some((before, include, after)) = split(&text, "${include ") {
        let (name, argument) = include.split_once(' ').unwrap_or((include, ""));
        text = format!("{before}{}{after}", with_includes(name, argument)?);
    }
    Ok(text)
}

/// Returns the text before the first placeholder that starts with `opening`, its content, and the
/// text after it.
fn split<'t>(text: &'t str, opening: &str) -> Option<(&'t str, &'t str, &'t str)> {
    let (before, rest) = text.split_once(opening)?;
    let (content, after) = rest.split_once('}')?;
    Some((before, content, after))
}
