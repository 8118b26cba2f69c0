//! The prompt that `cresset publish` shows when a list contains unrecognised text.

use std::io::{self, BufRead, IsTerminal, Write};

use cresset_hub::text::escape_untrusted;

use super::arguments::PublishArguments;
use crate::documents::ValidatedFile;

/// Whether to hold lists with unrecognised text for review. Only a person at a terminal can prevent that.
pub(crate) fn decide_or_prompt_for_hold(files: &[ValidatedFile], arguments: &PublishArguments) -> bool {
    if !files.iter().any(ValidatedFile::has_unrecognised_text) {
        return false;
    }
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return true;
    }

    // A dry run shows what a yes would release. It asks only if it saves a plan, which could be released as it is.
    let is_preview = arguments.dry_run && arguments.plan_out.is_none();
    !is_preview && !prompt_to_publish(files, &mut io::stdin().lock(), &mut io::stderr()).unwrap_or(false)
}

fn prompt_to_publish(files: &[ValidatedFile], input: &mut dyn BufRead, output: &mut dyn Write) -> io::Result<bool> {
    writeln!(output, "The hub does not understand this text. It is not shared, but it may restrict the values.")?;
    for file in files.iter().filter(|file| file.has_unrecognised_text()) {
        let Some(layout) = &file.layout else { continue };
        writeln!(output, "\n{}", escape_untrusted(&file.path.to_string_lossy()))?;
        for line in &layout.unread {
            writeln!(output, "  {}: {}", escape_untrusted(&line.place), line.text)?;
        }
        if layout.unread_omitted > 0 {
            writeln!(output, "  and {} more lines: read them in the file", layout.unread_omitted)?;
        }
    }
    write!(output, "\nPublish these files? Otherwise they wait for a review. [y/N] ")?;
    output.flush()?;
    let mut answer = String::new();
    input.read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::{FileOptions, ValidatedFiles};

    #[test]
    fn one_question_covers_all_files_and_only_those_with_prose_are_held() {
        let folder = tempfile::tempdir().unwrap();
        let lists =
            [("a.txt", "Для службового користування"), ("b.txt", "Unntatt offentlighet"), ("c.txt", "Domains:")];
        let paths = lists.map(|(name, line)| {
            let path = folder.path().join(name);
            std::fs::write(&path, format!("{line}\nbad[.]example\n")).unwrap();
            path
        });
        let mut documents = ValidatedFiles::read_and_validate(&paths, &FileOptions::default()).unwrap();
        for (answer, agrees) in [("Y\n", true), ("\n", false), ("", false), ("maybe\n", false)] {
            let mut shown = Vec::new();
            assert_eq!(prompt_to_publish(&documents.files, &mut answer.as_bytes(), &mut shown).unwrap(), agrees);
            let shown = String::from_utf8(shown).unwrap();
            assert_eq!(lists.map(|(_, line)| shown.contains(line)), [true, true, false]);
            assert_eq!(shown.matches("[y/N]").count(), 1);
        }
        documents.hold_lists_with_unrecognised_text();
        let body = |at: usize| String::from_utf8(documents.append_batch(Vec::new(), at..at + 1).unwrap()).unwrap();
        assert_eq!([0, 1, 2].map(|at| body(at).contains("tlp:unreadable")), [true, true, false]);
    }
}
