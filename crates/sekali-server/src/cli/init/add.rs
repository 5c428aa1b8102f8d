//! `sekali init --add`: writes the effects for one more table into an existing file. Nothing else in it changes.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use sekali_db::is_same_table;
use sekali_engine::sources::source::SourceDefinition;
use sekali_model::edition::Edition;
use sekali_verify::Revision;

use super::plan::InitPlan;
use super::{Init, file, trial};
use crate::cli::output;
use crate::config::{Config, files};

pub(super) async fn add(mut init: Init, path: &Path) -> anyhow::Result<()> {
    let mut config = Config::load(Some(path))?;
    config.store.allow_unsafe_durability = true;
    if init.store.is_some() {
        config.store.url.clone_from(&init.store);
    }
    let index = find_source(&init, &config)?;
    let source = index.map(|index| &config.source[index]);
    init.preset = init.preset.take().or_else(|| source?.preset.clone());
    let table = init.table.as_deref().context("--add needs --table")?;
    let effects = source.map_or(&[][..], |source| &source.effect);
    if effects
        .iter()
        .filter_map(|effect| effect.table())
        .any(|own| is_same_table(own, table))
    {
        output::note(&format!(
            "{} already writes {table}, and was not changed",
            path.display()
        ));
        return Ok(());
    }
    let (preset, sample) = init.payload()?;
    let plan = InitPlan::new(&init, &config, preset, sample.as_ref()).await?;
    if plan.schema.is_some() {
        let hint = plan
            .similar
            .map_or("create it first".to_owned(), |similar| {
                format!("did you mean {similar}?")
            });
        bail!("there is no such table: {table}; {hint}");
    }
    let before = files::read_to_string(path)?;
    let (at, addition) = match (index, preset) {
        (Some(index), _) => {
            // A row must be written before the same event looks it up.
            let is_needed = effects
                .iter()
                .flat_map(|effect| effect.looked_up())
                .any(|other| is_same_table(other, table));
            (
                place_in_source(&before, index, is_needed).context(UNUSUAL)?,
                plan.effects(),
            )
        }
        (None, Some(preset)) => {
            let mut source = file::source(&init, preset, &file::secret_name(preset.name));
            if config.edition < Edition::Second {
                source += &format!("revision = {}\n", Revision::NEWEST as u8);
            }
            (before.len(), source + &plan.effects())
        }
        (None, None) => bail!(
            "{} has no source; name a provider with --preset",
            path.display()
        ),
    };
    let after = insert(&before, at, &addition);
    let parsed = Config::parse(&after, &path.display().to_string()).context(UNUSUAL)?;
    let count = |sources: &[SourceDefinition]| {
        sources
            .iter()
            .enumerate()
            .filter(|(own, _)| Some(*own) != index)
            .map(|(_, source)| source.effect.len())
            .collect::<Vec<_>>()
    };
    ensure!(
        count(&parsed.source).starts_with(&count(&config.source)),
        UNUSUAL
    );
    grow(path, before.len(), &after)
        .with_context(|| format!("could not write {}", path.display()))?;
    output::note(&format!(
        "{} was changed\n\n{}next: sekali check --strict{}",
        path.display(),
        plan.summary(sample.as_ref())
            + &init
                .environment
                .unwrap_or_default()
                .summary(preset.filter(|_| index.is_none())),
        trial::next_step(&init, path, &plan)
            .await
            .unwrap_or_default()
    ));
    Ok(())
}

const UNUSUAL: &str = "the file was not changed, because its sources and effects are not written as [[source]] and [[source.effect]]; \
    `sekali init --preset NAME --table TABLE -` prints effects to copy";

/// Replaces a file's text with a longer one. The new end is written first, so a full disk leaves the file as it was. A rename would
/// lose its owner and links. The price is that a crash between the two writes leaves the old text with surplus lines at its end.
fn grow(path: &Path, old_len: usize, text: &str) -> std::io::Result<()> {
    let file = std::fs::File::options().write(true).open(path)?;
    let (start, end) = text.as_bytes().split_at(old_len);
    if let Err(error) = file.write_all_at(end, old_len as u64) {
        file.set_len(old_len as u64)?;
        return Err(error);
    }
    file.write_all_at(start, 0)
}

/// Returns the index of the source to add to, or `None` if the file needs a new one.
fn find_source(init: &Init, config: &Config) -> anyhow::Result<Option<usize>> {
    let is_meant = |source: &SourceDefinition| match (&init.source, &init.preset) {
        (Some(id), _) => source.id == *id,
        (None, Some(_)) => source.preset == init.preset,
        (None, None) => true,
    };
    let found: Vec<usize> = (0..config.source.len())
        .filter(|index| is_meant(&config.source[*index]))
        .collect();
    let ids = || {
        config
            .source
            .iter()
            .map(|source| &*source.id)
            .collect::<Vec<_>>()
            .join(", ")
    };
    match (&found[..], &init.source) {
        ([], Some(id)) => bail!("--source: there is no source {id}, only {}", ids()),
        ([] | [_], _) => Ok(found.first().copied()),
        _ => bail!("several sources fit; choose one of {} with --source", ids()),
    }
}

/// Returns the offset after the last setting of a source, or after the last one before its first effect.
fn place_in_source(text: &str, index: usize, is_first: bool) -> Option<usize> {
    let (mut sources, mut offset, mut end) = (0, 0, None);
    for line in text.split_inclusive('\n') {
        offset += line.len();
        let code: String = line
            .split('#')
            .next()?
            .chars()
            .filter(|character| !character.is_whitespace() && *character != '\u{feff}')
            .collect();
        let name = code.trim_matches(['[', ']']);
        let is_header = code.starts_with('[')
            && code.ends_with(']')
            && name
                .chars()
                .all(|character| character.is_ascii_alphabetic() || "._".contains(character));
        let is_inside = sources == index + 1;
        if is_inside
            && is_header
            && (!name.starts_with("source.") || (is_first && name == "source.effect"))
        {
            break;
        }
        sources += usize::from(code == "[[source]]");
        // A comment belongs to the setting above it, unless an empty line parts them.
        let is_attached = end == Some(offset - line.len()) && !line.trim().is_empty();
        if sources == index + 1 && (!code.is_empty() || is_attached) {
            end = Some(offset);
        }
    }
    end
}

/// Inserts lines, with the file's own line endings.
fn insert(text: &str, at: usize, lines: &str) -> String {
    let (head, tail) = text.split_at(at);
    let lines = format!("{}{lines}", if head.ends_with('\n') { "" } else { "\n" });
    let lines = if text.contains("\r\n") {
        lines.replace('\n', "\r\n")
    } else {
        lines
    };
    format!("{head}{lines}{tail}")
}
