//! Tests for the dates of rules.

use super::date_of_rule;
use crate::values::timestamps::date_of;

#[test]
fn rules_have_their_date_in_each_spelling() {
    for source in ["title: x\ndate: 2021/03/04\n", "date: '2021-03-04'", "rule x {\n meta:\n  date = \"2021-03-04\"\n}"]
    {
        assert_eq!(date_of_rule(source).map(date_of).as_deref(), Some("2021-03-04"), "{source}");
    }
    for source in ["date: soon", "dated: 2021-03-04", "date = \"März 2021 ää\""] {
        assert_eq!(date_of_rule(source), None, "{source}");
    }
}
