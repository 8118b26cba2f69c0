//! A report in a few sentences. None of them draws a conclusion from a tie or from one object.

use cresset_ui::text;

use crate::model::{CountRow, LabelOrigin, Report};

/// With fewer objects in the previous period, a change in percent says nothing.
const COMPARED_MIN: u64 = 5;

impl Report {
    /// Summarises the situation report in a few English sentences. There is always one on the objects shared and
    /// one on the warnings. The others appear only if a sector, a week or a campaign stands out.
    pub fn summarise_in_sentences(&self) -> Vec<String> {
        let mut sentences = vec![self.summarise_objects()];

        // These arrived in the period, but are dated before it.
        if self.older.count > 0 {
            sentences.push(format!(
                "Added, but not counted: {}.",
                text::format_count_with_noun(self.older.count, "older report")
            ));
        }
        sentences.push(self.summarise_warnings());

        sentences.extend(self.summarise_top_sector());
        sentences.extend(self.summarise_top_burst());
        sentences.extend(self.summarise_top_campaign());
        sentences
    }

    fn summarise_top_sector(&self) -> Option<String> {
        let sector = self.find_most_named_sector()?;
        let objects = text::format_count_with_noun(sector.figure.count, "object");
        Some(format!("The sector named most often is {}, in {objects}.", sector.name))
    }

    /// Describes the newest and largest burst, a week with far more objects than usual.
    fn summarise_top_burst(&self) -> Option<String> {
        let burst = self.bursts.found.first()?;
        let subject = burst.format_label();
        let count = text::format_number(burst.objects.count);
        Some(format!("A burst stands out. {subject}: {count} in a week, usually {}.", burst.usual))
    }

    /// Describes the first campaign: a topic, such as a threat actor, that several countries report.
    fn summarise_top_campaign(&self) -> Option<String> {
        let campaign = self.campaigns.entries.first()?;
        let countries = campaign.spread.countries.len();
        let sources = campaign.spread.independent_sources;
        Some(format!("{sources} independent sources in {countries} countries report {}.", campaign.name))
    }

    fn summarise_objects(&self) -> String {
        let objects = self.objects.figure.count;
        if objects == 0 {
            return "No object that this report may draw on was reported in the period.".to_owned();
        }

        let comparison = match self.objects.format_percent_change() {
            Some(change) => {
                format!(" ({change} compared with the previous {})", text::format_count_with_noun(self.days, "day"))
            }
            None => String::new(),
        };
        format!("Reported in the period: {}{comparison}.", text::format_count_with_noun(objects, "object"))
    }

    fn summarise_warnings(&self) -> String {
        let Some(worst) = self.warnings.entries.iter().map(|warning| warning.severity).max() else {
            return "No warning that this report may draw on is open.".to_owned();
        };

        let verb = if self.warnings.total == 1 { "is" } else { "are" };
        let open = text::format_count_with_noun(self.warnings.total, "warning");
        format!("{open} {verb} open; the highest severity is {worst}.")
    }

    fn find_most_named_sector(&self) -> Option<&CountRow> {
        let (first, others) = self.sectors.split_first()?;
        let second = others.first().map_or(0, |row| row.figure.count);
        let is_kept = self.affected.sectors.iter().any(|sector| sector.name == first.name);
        (is_kept && first.figure.count > second.max(1)).then_some(first)
    }
}

impl CountRow {
    /// The change from the preceding period, such as `+12%`, if that had enough objects.
    pub fn format_percent_change(&self) -> Option<String> {
        self.before
            .filter(|before| *before >= COMPARED_MIN)
            .map(|before| text::format_percent_change(self.figure.count, before))
    }

    /// [`Self::format_percent_change`], or a dash.
    pub fn format_trend(&self) -> String {
        self.format_percent_change().unwrap_or_else(|| "–".to_owned())
    }
}

impl LabelOrigin {
    /// Names the parts, as in `open warnings; objects of the period (2)`.
    pub fn describe_parts(&self) -> String {
        let parts = self.parts.iter().map(|part| match &part.objects {
            Some(objects) => format!("{} ({})", part.name, text::format_number(objects.count)),
            None => part.name.clone(),
        });
        let parts = Vec::from_iter(parts).join("; ");
        match self.parts.iter().any(|part| part.is_limited) {
            true => {
                format!("{parts}. Paper cannot enforce an embargo or a list of recipients, so these raise the label")
            }
            false => parts,
        }
    }
}
