//! The datasets that features store in addition to objects.
//!
//! A feature gets storage only for a [`Dataset`], and each of those has a [`DatasetDeclaration`]. `cresset subject`, `cresset hub restore` and a
//! standby act on the declarations, so that none of them has to remember a feature.

mod declaration;
mod table;

pub use declaration::{DatasetDeclaration, PersonalDataHandling, RestoreBehaviour, StandbyAvailability};
pub use table::Dataset;

/// What an operator has to check after a restore, one line for each dataset.
pub fn restore_notes() -> Vec<String> {
    collect_notes(
        |declaration| if let RestoreBehaviour::RolledBack(note) = declaration.restore { Some(note) } else { None },
    )
}

/// What a standby does not find in the database, one line for each dataset.
pub fn standby_notes() -> Vec<String> {
    collect_notes(
        |declaration| if let StandbyAvailability::Local(note) = declaration.standby { Some(note) } else { None },
    )
}

fn collect_notes(select: impl Fn(&DatasetDeclaration) -> Option<&'static str>) -> Vec<String> {
    let declarations = Dataset::ALL.iter().map(|dataset| dataset.declaration());
    declarations.filter_map(|declaration| Some(format!("{}: {}", declaration.name, select(&declaration)?))).collect()
}
