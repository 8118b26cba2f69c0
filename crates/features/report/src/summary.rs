//! A report in a few sentences. None of them draws a conclusion from a tie or from one object.

use cresset_messages::Locale;
use cresset_ui::text;

use crate::model::{CountRow, LabelOrigin, Report};

impl Report {
    /// Summarises the situation report in a few sentences. There is always one on the objects shared and
    /// one on the warnings. The others appear only if a sector, a week or a campaign stands out.
    pub fn summarise_in_sentences(&self) -> Vec<String> {
        let mut sentences = vec![self.summarise_objects()];

        // These arrived in the period, but are dated before it.
        if self.older.count > 0 {
            sentences.push(self.locale.message("report-brief-older").with_count(self.older.count).to_string());
        }
        sentences.push(self.summarise_warnings());

        sentences.extend(self.summarise_top_sector());
        sentences.extend(self.summarise_top_burst());
        sentences.extend(self.summarise_top_campaign());
        sentences
    }

    fn summarise_top_sector(&self) -> Option<String> {
        let sector = self.find_most_named_sector()?;
        Some(
            self.locale
                .message("report-brief-sector")
                .with("sector", &sector.name)
                .with_count(sector.figure.count)
                .to_string(),
        )
    }

    /// Describes the newest and largest burst, a week with far more objects than usual.
    fn summarise_top_burst(&self) -> Option<String> {
        let burst = self.bursts.found.first()?;
        let sentence = self.locale.message("report-brief-burst").with("label", burst.format_translated_label());
        Some(
            sentence.with_count(burst.objects.count).with("usual", self.locale.format_decimal(burst.usual)).to_string(),
        )
    }

    /// Describes the first campaign: a topic, such as a threat actor, that several countries report.
    fn summarise_top_campaign(&self) -> Option<String> {
        let campaign = self.campaigns.entries.first()?;
        let sentence = self.locale.message("report-brief-campaign").with("name", &campaign.name);
        let sentence = sentence.with_number("sources", campaign.spread.independent_sources);
        Some(sentence.with_count(campaign.spread.countries.len()).to_string())
    }

    fn summarise_objects(&self) -> String {
        let locale = &self.locale;
        if self.objects.figure.count == 0 {
            return locale.text("report-brief-no-objects");
        }

        let sentence = match self.objects.format_percent_change(locale) {
            Some(change) => {
                locale.message("report-brief-objects-compared").with("change", change).with_count(self.days)
            }
            None => locale.message("report-brief-objects"),
        };
        sentence
            .with("objects", locale.message("report-object-count").with_count(self.objects.figure.count))
            .to_string()
    }

    fn summarise_warnings(&self) -> String {
        let Some(worst) = self.warnings.entries.iter().map(|warning| warning.severity).max() else {
            return self.locale.text("report-brief-no-warnings");
        };
        let sentence = self.locale.message("report-brief-warnings").with_count(self.warnings.total);
        sentence.with("severity", self.locale.term("severity", worst)).to_string()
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
    pub fn format_percent_change(&self, locale: &Locale) -> Option<String> {
        let before = self.before.filter(|before| *before >= text::COMPARED_MIN)?;
        Some(text::format_percent_change(self.figure.count, before).replace(',', &locale.group_separator().to_string()))
    }

    /// [`Self::format_percent_change`], or a dash.
    pub fn format_trend(&self, locale: &Locale) -> String {
        self.format_percent_change(locale).unwrap_or_else(|| "–".to_owned())
    }
}

impl LabelOrigin {
    /// Names the parts, as in `open warnings; objects of the period (2)`.
    pub fn describe_parts(&self, locale: &Locale) -> String {
        let parts = self.parts.iter().map(|part| match &part.objects {
            Some(objects) => format!("{} ({})", part.name, locale.format_number(objects.count)),
            None => part.name.clone(),
        });
        let parts = Vec::from_iter(parts).join("; ");
        match self.parts.iter().any(|part| part.is_limited) {
            true => locale.message("report-label-limited").with("parts", parts).to_string(),
            false => parts,
        }
    }
}
