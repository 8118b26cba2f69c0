//! The blockable values of an object version, as they are stored beside it.

use cresset_hub::access::{Extract, ExtractKind, RowWriter};
use cresset_hub::detection::StatedTimes;
use cresset_interop::Formats;
use cresset_interop::blocklist::{BlockListForm, BlockListValue, listed_tlp, values};
use cresset_interop::indicator::located_indicators_with_default_time;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use minicbor::{Decode, Encode};

pub(crate) struct BlockListExtract;

/// One value of one detection indicator.
#[derive(Encode, Decode)]
pub(crate) struct ExtractedValue {
    #[n(0)]
    pub(super) indicator: ObjectUuid,
    #[n(1)]
    pub(super) text: String,
    #[n(2)]
    pub(super) pattern: String,
    #[cbor(n(3), with = "minicbor::bytes")]
    form: [u8; 5],
    #[n(4)]
    pub(super) tlp: Tlp,
    #[n(5)]
    pub(super) times: StatedTimes,
}

impl ExtractedValue {
    pub(super) fn form(&self) -> BlockListForm {
        BlockListForm::from_bytes(self.form)
    }
}

impl Extract for BlockListExtract {
    const KIND: ExtractKind = ExtractKind::BlockList;
    const REVISION: u8 = 2;
    type Row = ExtractedValue;

    fn extract(formats: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, ExtractedValue>) {
        let share = view.share();
        let indicators =
            located_indicators_with_default_time(formats.schema(&share.media_type), view, StatedTimes::UNSTATED);
        for (unit, enclosing, indicator) in indicators.filter(|(_, _, indicator)| indicator.to_detect) {
            let tlp = listed_tlp(&indicator);
            let times = StatedTimes::from_indicator(&indicator);
            for BlockListValue { text, pattern, form } in values(&indicator) {
                rows.declare_dependencies(unit, enclosing);
                rows.push(
                    unit,
                    &ExtractedValue { indicator: indicator.uuid, text, pattern, form: form.to_bytes(), tlp, times },
                );
            }
        }
    }
}
