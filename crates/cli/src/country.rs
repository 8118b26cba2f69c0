//! Names of countries, so that a wrong code (`AU` for Austria) is noticed.

const MEMBER_STATES: &str = "AT Austria,BE Belgium,BG Bulgaria,CY Cyprus,CZ Czechia,DE Germany,DK Denmark,EE Estonia,ES Spain,\
    FI Finland,FR France,GR Greece,HR Croatia,HU Hungary,IE Ireland,IT Italy,LT Lithuania,LU Luxembourg,LV Latvia,MT Malta,\
    NL Netherlands,PL Poland,PT Portugal,RO Romania,SE Sweden,SI Slovenia,SK Slovakia";

/// Neighbours of the Union, and codes that are easily typed for a Member State.
const OTHERS: &str = "AL Albania,AU Australia,BA Bosnia and Herzegovina,CH Switzerland,CR Costa Rica,ET Ethiopia,\
    GB United Kingdom,GE Georgia,IR Iran,IS Iceland,LA Laos,LI Liechtenstein,MA Morocco,MD Moldova,ME Montenegro,\
    MK North Macedonia,ML Mali,NE Niger,NO Norway,RS Serbia,RU Russia,SL Sierra Leone,SV El Salvador,TR Türkiye,UA Ukraine";

/// Whether the ISO 3166 code is that of a Member State of the European Union.
pub fn is_member_state(code: &str) -> bool {
    find_name(MEMBER_STATES, code).is_some()
}

/// The country's name, if it is a Member State or a known neighbour.
pub fn look_up_name(code: &str) -> Option<&'static str> {
    find_name(MEMBER_STATES, code).or_else(|| find_name(OTHERS, code))
}

/// The code with its name: `AT, Austria`, or `AU, Australia, not an EU Member State`.
pub fn describe_code(code: &str) -> String {
    match (find_name(MEMBER_STATES, code), find_name(OTHERS, code)) {
        (Some(name), _) => format!("{code}, {name}"),
        (None, Some(name)) => format!("{code}, {name}, not an EU Member State"),
        (None, None) if code == "EU" => "EU, the European Union".to_owned(),
        (None, None) if code == "EL" => "EL, not an ISO 3166 code; Greece is GR".to_owned(),
        (None, None) => format!("{code}, not an EU Member State"),
    }
}

fn find_name(table: &'static str, code: &str) -> Option<&'static str> {
    table.split(',').filter_map(|entry| entry.split_once(' ')).find(|(known, _)| *known == code).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_named() {
        assert_eq!(MEMBER_STATES.split(',').filter(|entry| is_member_state(&entry[..2])).count(), 27);
        assert_eq!(describe_code("AT"), "AT, Austria");
        assert_eq!(describe_code("AU"), "AU, Australia, not an EU Member State");
        assert_eq!(describe_code("ZZ"), "ZZ, not an EU Member State");
    }
}
