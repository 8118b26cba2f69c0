//! Tests for the dates of rules.

use super::parse_rule_date;
use crate::values::timestamps::format_utc_date;

#[test]
fn rules_have_their_date_in_each_spelling() {
    for source in ["title: x\ndate: 2021/03/04\n", "date: '2021-03-04'", "rule x {\n meta:\n  date = \"2021-03-04\"\n}"]
    {
        assert_eq!(parse_rule_date(source).map(format_utc_date).as_deref(), Some("2021-03-04"), "{source}");
    }
    for source in ["date: soon", "dated: 2021-03-04", "date = \"März 2021 ää\""] {
        assert_eq!(parse_rule_date(source), None, "{source}");
    }
}
