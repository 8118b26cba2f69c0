//! Follows the dependencies between the items of a list, such as rules that use other rules.
//!
//! `needs` gives the positions of the items on which one depends directly.

/// For each item, the positions of the items that need it.
pub(super) fn index_dependents<T>(items: &[T], needs: impl Fn(&T) -> &[usize]) -> Vec<Vec<usize>> {
    let mut users = vec![Vec::new(); items.len()];
    for (position, item) in items.iter().enumerate() {
        for needed in needs(item) {
            if let Some(users) = users.get_mut(*needed) {
                users.push(position);
            }
        }
    }
    users
}

/// For each item, whether it is in a cycle or depends on one. A topological sort never reaches such an item.
pub(super) fn find_cycles<T>(items: &[T], needs: impl Fn(&T) -> &[usize]) -> Vec<bool> {
    let mut waiting: Vec<usize> = items.iter().map(|item| needs(item).len()).collect();
    let mut ready: Vec<usize> = (0..).zip(&waiting).filter(|(_, count)| **count == 0).map(|(at, _)| at).collect();
    let users = index_dependents(items, needs);

    while let Some(position) = ready.pop() {
        for user in users.get(position).into_iter().flatten() {
            let Some(count) = waiting.get_mut(*user) else { continue };
            *count -= 1;
            if *count == 0 {
                ready.push(*user);
            }
        }
    }
    waiting.into_iter().map(|count| count > 0).collect()
}
