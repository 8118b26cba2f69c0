//! Searches and erases the rows of tables, as each [`Table`] declares.

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::{
    DataSubjectService, GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectSearchResults, SubjectValueMatcher,
};
use crate::benign::BenignValueService;
use crate::error::ServiceError;
use crate::tables::{self, PersonalData, Table};

const PAGE: usize = 256;

impl DataSubjectService {
    /// The tables that are declared as searched by their feature, but that no attached gateway covers.
    pub fn list_tables_without_gateway(&self) -> Vec<Table> {
        let is_attached =
            |table: &Table| self.searchable_data_sources().any(|feature| feature.tables().contains(table));
        tables_with(PersonalData::ErasedByFeature).filter(|table| !is_attached(table)).collect()
    }

    /// Erases again the items that a restore has brought back, if the database is older than an erasure. Call it with all gateways
    /// attached, before they run.
    pub fn erase_restored_items(&self) -> Result<(), ServiceError> {
        let store = self.publisher.store();
        if !Table::RestoredValues.open(store).contains("")? {
            return Ok(());
        }

        self.search_and_erase_selected_items(&self.publisher.suppressions().erased_values(), &mut |item| {
            Ok(!self.is_under_legal_hold(&item)?)
        })?;
        store.keys.purge_deleted_rows()?;
        Ok(Table::RestoredValues.open(store).remove("")?)
    }

    pub(super) fn is_under_legal_hold(&self, item: &SubjectDataItem) -> Result<bool, StoreError> {
        let object = item.object.as_ref().and_then(|uuid| ObjectUuid::parse_hyphenated(uuid).ok());
        let Some(uuid) = object else { return Ok(false) };
        Ok(self.withdrawals.find_legal_hold(&uuid)?.is_some())
    }

    pub(super) fn search_and_erase_in_tables(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        self.searchable_data_sources().try_for_each(|feature| feature.search_and_erase_selected(needle, visit))?;

        for table in tables_with(PersonalData::RowsDeleted) {
            let rows = self.find_matching_rows(table, needle)?;
            if !rows.is_empty() && visit(SubjectDataItem::new("entries of", table.declaration().name, None))? {
                tables::commit(self.publisher.store(), rows.into_iter().map(|key| (key, None)))?;
            }
        }
        Ok(())
    }

    /// Names the tables that keep the value, and those that were not searched.
    pub(super) fn report_kept_and_unsearched_tables(
        &self,
        needle: &SubjectValueMatcher,
        findings: &mut SubjectSearchResults,
    ) -> Result<(), StoreError> {
        for &table in Table::ALL {
            let name = table.declaration().name;
            match table.declaration().personal_data {
                PersonalData::RowsReported(why) if !self.find_matching_rows(table, needle)?.is_empty() => {
                    findings.kept.push(format!("{name}: {why}"));
                }
                PersonalData::NotSearched(advice) => findings.unseen.push(format!("{name}: {advice}")),
                _ => {}
            }
        }

        findings
            .unseen
            .extend(self.list_tables_without_gateway().iter().map(|table| table.declaration().name.to_owned()));
        Ok(())
    }

    fn searchable_data_sources(&self) -> impl Iterator<Item = &(dyn GatewayData + 'static)> {
        let benign: &(dyn GatewayData + 'static) = &**self.publisher.benign();
        self.gateways.iter().map(|gateway| &**gateway).chain([benign])
    }

    /// The keys of the plain and of the encrypted rows that have the value, since an earlier release may have written either.
    fn find_matching_rows(&self, table: Table, needle: &SubjectValueMatcher) -> Result<Vec<String>, StoreError> {
        let plain = table.prefix().trim_start_matches("private/");
        let mut found = Vec::new();
        for prefix in [plain.to_owned(), format!("private/{plain}")] {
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

fn tables_with(personal_data: PersonalData) -> impl Iterator<Item = Table> {
    Table::ALL.iter().copied().filter(move |table| table.declaration().personal_data == personal_data)
}

impl GatewayData for BenignValueService {
    fn tables(&self) -> &'static [Table] {
        &[Table::BenignEntries]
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
