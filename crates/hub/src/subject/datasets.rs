//! Searches and erases what features keep, as each [`Dataset`] declares.

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::{
    DataSubjectService, GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectSearchResults, SubjectValueMatcher,
};
use crate::benign::BenignValueService;
use crate::datasets::{Dataset, DatasetDeclaration, PersonalDataHandling};
use crate::error::ServiceError;
use crate::suppression::RESTORED_VALUES;

const PAGE: usize = 256;

impl DataSubjectService {
    /// The datasets that are declared as searched by their feature, but that no attached gateway covers.
    pub fn list_datasets_without_gateway(&self) -> Vec<Dataset> {
        let is_attached =
            |dataset: &Dataset| self.searchable_data_sources().any(|feature| feature.datasets().contains(dataset));
        datasets_in_personal_data_category(PersonalDataHandling::ErasedByFeature)
            .filter(|dataset| !is_attached(dataset))
            .collect()
    }

    /// Erases again the items that a restore has brought back, if the database is older than an erasure. Call it with all gateways
    /// attached, before they run.
    pub fn erase_restored_items(&self) -> Result<(), ServiceError> {
        let store = self.publisher.store();
        if store.cursors.cursor(RESTORED_VALUES)?.is_none() {
            return Ok(());
        }

        self.search_and_erase_selected_items(&self.publisher.suppressions().erased_values(), &mut |item| {
            Ok(!self.is_under_legal_hold(&item)?)
        })?;
        store.keys.purge_deleted_rows()?;
        Ok(store.cursors.remove_cursor(RESTORED_VALUES)?)
    }

    pub(super) fn is_under_legal_hold(&self, item: &SubjectDataItem) -> Result<bool, StoreError> {
        let object = item.object.as_ref().and_then(|uuid| ObjectUuid::parse_hyphenated(uuid).ok());
        let Some(uuid) = object else { return Ok(false) };
        Ok(self.withdrawals.find_legal_hold(&uuid)?.is_some())
    }

    pub(super) fn search_and_erase_in_datasets(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        self.searchable_data_sources().try_for_each(|feature| feature.search_and_erase_selected(needle, visit))?;

        for DatasetDeclaration { name, key, .. } in
            datasets_in_personal_data_category(PersonalDataHandling::RowsDeleted).map(Dataset::declaration)
        {
            let rows = self.find_matching_rows(key, needle)?;
            if !rows.is_empty() && visit(SubjectDataItem::new("entries of", name, None))? {
                self.publisher.store().cursors.change_cursors(rows.into_iter().map(|row| (row, None)))?;
            }
        }
        Ok(())
    }

    /// Names the datasets that keep the value, and those that were not searched.
    pub(super) fn report_kept_and_unsearched_datasets(
        &self,
        needle: &SubjectValueMatcher,
        findings: &mut SubjectSearchResults,
    ) -> Result<(), StoreError> {
        for DatasetDeclaration { name, key, personal_data, .. } in
            Dataset::ALL.iter().map(|dataset| dataset.declaration())
        {
            match personal_data {
                PersonalDataHandling::RowsReported(why) if !self.find_matching_rows(key, needle)?.is_empty() => {
                    findings.kept.push(format!("{name}: {why}"));
                }
                PersonalDataHandling::NotSearched(advice) => findings.unseen.push(format!("{name}: {advice}")),
                _ => {}
            }
        }

        findings
            .unseen
            .extend(self.list_datasets_without_gateway().iter().map(|dataset| dataset.declaration().name.to_owned()));
        Ok(())
    }

    fn searchable_data_sources(&self) -> impl Iterator<Item = &(dyn GatewayData + 'static)> {
        let benign: &(dyn GatewayData + 'static) = &**self.publisher.benign();
        self.gateways.iter().map(|gateway| &**gateway).chain([benign])
    }

    /// The full names of the plain and encrypted rows below a prefix that have the value.
    fn find_matching_rows(&self, prefix: &str, needle: &SubjectValueMatcher) -> Result<Vec<String>, StoreError> {
        let mut found = Vec::new();
        for prefix in [prefix.to_owned(), format!("private/{prefix}")] {
            let mut next = Some(String::new());
            while let Some(from) = next {
                let rows = self.publisher.store().cursors.cursors_from(&prefix, &from, PAGE + 1)?;
                next = rows.get(PAGE).map(|(name, _)| name.clone());

                let hits =
                    rows.iter().take(PAGE).filter(|(name, row)| needle.is_in_text(name) || needle.is_in_document(row));
                found.extend(hits.map(|(name, _)| format!("{prefix}{name}")));
            }
        }
        Ok(found)
    }
}

fn datasets_in_personal_data_category(personal_data: PersonalDataHandling) -> impl Iterator<Item = Dataset> {
    Dataset::ALL.iter().copied().filter(move |dataset| dataset.declaration().personal_data == personal_data)
}

impl GatewayData for BenignValueService {
    fn datasets(&self) -> &'static [Dataset] {
        &[Dataset::BenignEntries]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        let mut chosen = Vec::new();
        for entry in self.find_entries_with_value(needle) {
            let item =
                SubjectDataItem::new("benign entry", format!("of {}", crate::text::format_utc_time(entry.added)), None);
            if visit(item.with_rest_kept(!needle.is_in_text(&entry.value)))? {
                chosen.push(entry);
            }
        }
        if chosen.is_empty() { Ok(()) } else { self.delete_or_redact_entries(&chosen, needle) }
    }
}
