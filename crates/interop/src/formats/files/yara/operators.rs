//! The operators of a condition: their operands, result types and constant values.

use boreal_parser::expression::{Expression, ExpressionKind as E, ExpressionKind};

use super::value_type::YaraType;

/// Returns the operands of an operator in a YARA condition: one for a unary operator such as `not a`, and two for a
/// binary one such as `a + b`. Returns `None` for any other expression, including `and` and `or`.
pub(super) fn operands(expression: &Expression) -> Option<(&Expression, Option<&Expression>)> {
    match &expression.expr {
        // `matches` counts as unary, because its right side is a fixed pattern and not an expression.
        E::Neg(operand) | E::BitwiseNot(operand) | E::Not(operand) | E::Defined(operand) | E::Matches(operand, _) => {
            Some((&**operand, None))
        }

        E::Add(left, right)
        | E::Sub(left, right)
        | E::Mul(left, right)
        | E::Div(left, right)
        | E::Mod(left, right)
        | E::BitwiseXor(left, right)
        | E::BitwiseAnd(left, right)
        | E::BitwiseOr(left, right)
        | E::ShiftLeft(left, right)
        | E::ShiftRight(left, right)
        | E::Eq(left, right)
        | E::NotEq(left, right)
        | E::IEquals(left, right)
        | E::Cmp { left, right, .. }
        | E::Contains { haystack: left, needle: right, .. }
        | E::StartsWith { expr: left, prefix: right, .. }
        | E::EndsWith { expr: left, suffix: right, .. } => Some((&**left, Some(&**right))),

        _ => None,
    }
}

/// The type of an operator's result; `None` if it does not take these operands. A unary operator gets its operand twice.
pub(super) fn infer_result_type(operator: &ExpressionKind, left: &YaraType, right: &YaraType) -> Option<YaraType> {
    let are_numbers = left.is_number_or_unknown() && right.is_number_or_unknown();
    let are_texts = left.is_text_or_unknown() && right.is_text_or_unknown();
    let is_whole = |it: &YaraType| matches!(it, YaraType::Integer(_) | YaraType::Flag | YaraType::Unknown);

    let accepts_operands = match operator {
        E::Not(_) | E::Defined(_) => is_usable_as_boolean(left),
        E::Eq(..) => are_numbers || are_texts || (is_whole(left) && is_whole(right)),
        E::NotEq(..) | E::Cmp { .. } => are_numbers || are_texts,
        E::Matches(..) | E::IEquals(..) | E::Contains { .. } | E::StartsWith { .. } | E::EndsWith { .. } => are_texts,
        _ if are_numbers => return infer_arithmetic_type(operator, left, right),
        _ => false,
    };
    accepts_operands.then_some(YaraType::Boolean)
}

/// The result type of an arithmetic or bitwise operator on numbers; `None` if it does not take a float and gets one.
fn infer_arithmetic_type(operator: &ExpressionKind, left: &YaraType, right: &YaraType) -> Option<YaraType> {
    let takes_floats = matches!(operator, E::Neg(_) | E::Add(..) | E::Sub(..) | E::Mul(..) | E::Div(..));
    match (left, right) {
        (YaraType::Float, _) | (_, YaraType::Float) => takes_floats.then_some(YaraType::Float),
        (YaraType::Unknown, _) | (_, YaraType::Unknown) => Some(YaraType::Unknown),
        _ => Some(YaraType::Integer(None)),
    }
}

/// Folds integer constants. Both compilers do so too, and reject a rule if it fails.
pub(super) fn fold_constants(
    operator: &ExpressionKind,
    left: Option<i64>,
    right: Option<i64>,
) -> Result<Option<i64>, &'static str> {
    match (operator, left, right) {
        (E::Div(..) | E::Mod(..), _, Some(0)) => Err("division by zero"),
        (E::ShiftLeft(..) | E::ShiftRight(..), _, Some(..0)) => Err("a shift by a negative number"),
        (_, Some(left), Some(right)) => evaluate_operator(operator, left, right).map(Some).ok_or("integer overflow"),
        _ => Ok(None),
    }
}

/// Applies an arithmetic or bitwise operator to integers. Returns `None` on overflow.
fn evaluate_operator(operator: &ExpressionKind, left: i64, right: i64) -> Option<i64> {
    let bits = u32::try_from(right).unwrap_or(u32::MAX);
    match operator {
        E::Neg(_) => left.checked_neg(),
        E::Add(..) => left.checked_add(right),
        E::Sub(..) => left.checked_sub(right),
        E::Mul(..) => left.checked_mul(right),
        E::Div(..) => left.checked_div(right),
        E::Mod(..) => left.checked_rem(right),
        E::ShiftLeft(..) => Some(left.checked_shl(bits).unwrap_or(0)),
        E::ShiftRight(..) => Some(left.checked_shr(bits).unwrap_or(0)),
        E::BitwiseAnd(..) => Some(left & right),
        E::BitwiseOr(..) => Some(left | right),
        E::BitwiseXor(..) => Some(left ^ right),

        // Only the bitwise `~` is left.
        _ => Some(!left),
    }
}

pub(super) const fn is_usable_as_boolean(found: &YaraType) -> bool {
    !matches!(found, YaraType::Regex | YaraType::Member(_))
}
