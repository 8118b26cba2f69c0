//! Invalid documents designed to be expensive to reject.

/// Approximate size of each document.
const BYTES: usize = 8 << 20;

/// The defect in each document is either at its end or repeated throughout.
pub(super) fn build_malformed_documents() -> [String; 5] {
    let event = |field: String| {
        format!(r#"{{"Event":{{"info":"x","published":true,"Tag":[{{"name":"tlp:green"}}],{field}}}}}"#)
    };
    let keys: Vec<String> = (0..BYTES / 12).map(|n| format!("\"{n:07}\":1")).collect();
    [
        "[".repeat(BYTES),
        event(format!(r#""x":[{}1]"#, "1,".repeat(BYTES / 2))),
        event(format!(r#""x":"{}","x":1"#, "a".repeat(BYTES))),
        event(format!(r#""x":"{}\ud800""#, r"\u0041".repeat(BYTES / 6))),
        format!("{{{}}}", keys.join(",")),
    ]
}
