//! Limits on the size and depth of policies, checked before Cedar parses them.
//!
//! Cedar is recursive. When it runs out of stack it crashes, skips validating a rule, or fails to evaluate one, so without these
//! limits a decision could depend on the calling thread's stack size.

use std::thread;

use super::EngineError;
use crate::bundle::BUNDLE_BYTES_MAX;
use crate::statement::mask_strings_and_comments;

/// Maximum number of operators and brackets in a policy, which bounds its nesting depth.
pub(crate) const OPERATORS_MAX: usize = 128;
/// Stack size of the loader thread: more than the deepest policy needs. Unused pages cost no memory.
const STACK_BYTES: usize = 64 << 20;

/// Returns an error message if the text exceeds a limit.
pub(crate) fn find_exceeded_limit(policies: &str) -> Option<String> {
    if policies.len() > BUNDLE_BYTES_MAX {
        return Some(format!("the policies are {} bytes long, but the limit is {BUNDLE_BYTES_MAX}", policies.len()));
    }

    let most = mask_strings_and_comments(policies).split(';').map(count_nesting_tokens).max().unwrap_or(0);
    if most > OPERATORS_MAX {
        return Some(format!("a policy has {most} operators and brackets, but the limit is {OPERATORS_MAX}"));
    }
    None
}

/// Counts the tokens that can nest expressions: brackets, operators, `.` and `if`.
fn count_nesting_tokens(policy: &str) -> usize {
    let mut count = 0;
    let mut previous = ' ';
    for symbol in policy.chars() {
        // `&&`, `||`, `==`, `<=` and the like are one each.
        let is_second_half = matches!((previous, symbol), ('&', '&') | ('|', '|') | ('=' | '!' | '<' | '>', '='));
        previous = if is_second_half { ' ' } else { symbol };
        if !is_second_half && "([{.!-+*<>=&|".contains(symbol) {
            count += 1;
        }
    }

    let words = policy.split(|c: char| !c.is_alphanumeric() && c != '_');
    count + words.filter(|word| *word == "if").count()
}

/// Runs `work` on a thread with a large stack.
pub(crate) fn run_with_large_stack<T: Send>(
    work: impl FnOnce() -> Result<T, EngineError> + Send,
) -> Result<T, EngineError> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("policy-load".to_owned()).stack_size(STACK_BYTES);
        let running = thread.spawn_scoped(scope, work).map_err(EngineError::Thread)?;
        running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
