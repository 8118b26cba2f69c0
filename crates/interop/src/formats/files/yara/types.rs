//! Checks the types and constants of a condition. It passes only if both YARA and YARA-X would compile it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::LazyLock;

use boreal_parser::expression::{
    Expression, ExpressionKind as E, ExpressionKind, ForIterator, ForSelection, Identifier, IdentifierOperationType,
    VariableSet,
};

use super::error::{compile_error, ensure};
use super::{strings, tokens};
use crate::formats::files::document::RuleError;
use crate::values::labelling::escape_for_display;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum YaraType {
    /// An integer, with its value if constant.
    Integer(Option<i64>),
    Float,
    Text,
    Regex,
    /// The result of a test. YARA's grammar allows it only where a truth value is wanted.
    Boolean,
    Rule,
    /// A module's truth value, which is an integer in YARA and a boolean in YARA-X.
    Flag,
    /// A module, or a structure, array, dictionary or function of one, by its path.
    Member(String),
    /// An external variable, or anything in a module that a plain scanner lacks.
    Unknown,
}

impl YaraType {
    fn from_name(name: &str) -> Self {
        match name {
            "integer" => Self::Integer(None),
            "float" => Self::Float,
            "string" => Self::Text,
            _ => Self::Flag,
        }
    }

    fn from_member_path(path: String) -> Self {
        member_type_name(&path).map_or(Self::Member(path), Self::from_name)
    }

    fn describe(&self) -> String {
        String::from(match self {
            Self::Integer(_) => "an integer",
            Self::Float => "a float",
            Self::Text => "a string",
            Self::Regex => "a regular expression",
            Self::Boolean | Self::Rule | Self::Flag => "a boolean",
            Self::Member(path) => return format!("`{path}`"),
            Self::Unknown => "an external value",
        })
    }

    const fn is_number_or_unknown(&self) -> bool {
        matches!(self, Self::Integer(_) | Self::Float | Self::Unknown)
    }

    const fn is_text_or_unknown(&self) -> bool {
        matches!(self, Self::Text | Self::Unknown)
    }

    /// Whether this type matches an argument's type letter in `modules.txt`.
    const fn matches_type_letter(&self, letter: char) -> bool {
        matches!(
            (self, letter),
            (Self::Integer(_), 'i')
                | (Self::Float, 'f')
                | (Self::Text, 's')
                | (Self::Regex, 'r')
                | (Self::Boolean | Self::Rule, 'b')
                | (Self::Unknown, _)
        )
    }
}

/// The modules that both YARA and YARA-X have in their usual builds.
pub(super) const MODULES: [&str; 8] = ["console", "dotnet", "elf", "hash", "math", "pe", "string", "time"];

/// The name of each member's type, by paths such as `pe.sections[].name` and `pe.imports(ss)`.
static MEMBERS: LazyLock<BTreeMap<String, &'static str>> = LazyLock::new(|| {
    let mut members = BTreeMap::new();
    for line in include_str!("modules.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ');
        let (Some(owner), Some(type_name)) = (words.next(), words.next()) else { continue };
        members.extend(words.map(|name| (format!("{owner}.{name}"), type_name)));
    }
    members
});

/// The name of a member's type, unless it is a structure, an array, a dictionary or a function.
fn member_type_name(path: &str) -> Option<&'static str> {
    MEMBERS.get(path).copied()
}

/// The members whose path begins with a prefix: the rest of each path, and the name of its type.
fn members_with_prefix(prefix: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let members: &'static BTreeMap<String, &'static str> = &MEMBERS;
    let from = members.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.map_while(move |(path, type_name)| Some((path.strip_prefix(prefix)?, *type_name)))
}

/// Whether a path names a member, or anything that has members.
fn is_known_member_path(path: &str) -> bool {
    members_with_prefix(path).any(|(rest, _)| rest.is_empty() || rest.starts_with(['.', '[', '{', '(']))
}

/// Maximum operator depth. YARA-X's parser fails before 1,000.
const DEPTH_MAX: usize = 400;
/// YARA's limit on nested loops.
const LOOPS_MAX: usize = 4;

/// Type-checks a condition. `source` is the rule's text; `resolve` gives the type of a non-loop name at an offset.
pub(super) fn type_check_condition(
    condition: &Expression,
    source: &str,
    resolve: &dyn Fn(usize, &str) -> Option<YaraType>,
) -> Result<(), RuleError> {
    TypeChecker { source, resolve, locals: Vec::new(), loops: 0, has_string: false, depth: 0 }
        .check_usable_as_boolean(condition)
}

struct TypeChecker<'r> {
    source: &'r str,
    resolve: &'r dyn Fn(usize, &str) -> Option<YaraType>,
    locals: Vec<(String, YaraType)>,
    loops: usize,
    /// Whether a bare `$` is in scope, as it is in a loop over strings.
    has_string: bool,
    depth: usize,
}

fn type_mismatch_error(expression: &Expression, wanted: &str, found: &YaraType) -> RuleError {
    compile_error(expression.span.start, format!("expected {wanted}, not {}", found.describe()))
}

fn operand_types_error(at: usize, left: &YaraType, right: Option<&YaraType>) -> RuleError {
    let types: Vec<String> = std::iter::once(left).chain(right).map(YaraType::describe).collect();
    compile_error(at, format!("the operator does not take {}", types.join(" and ")))
}

impl TypeChecker<'_> {
    /// Walks left operands iteratively, because a long operator chain would overflow the stack.
    fn infer_expression_type(&mut self, mut first: &Expression) -> Result<YaraType, RuleError> {
        let mut chain = Vec::new();
        let outer = self.depth;
        while let Some((left, right)) = operands(first) {
            chain.push((first, right));
            first = left;
        }

        self.depth += chain.len();
        if self.depth > DEPTH_MAX {
            return Err(compile_error(
                first.span.start,
                format!("more than {DEPTH_MAX} operators apply to one operand"),
            ));
        }

        let mut left = self.infer_operand_type(first)?;
        for (operator, right) in chain.into_iter().rev() {
            let right = right.map(|right| self.infer_expression_type(right)).transpose()?;
            left = self.type_check_operator(operator, &left, right.as_ref())?;
        }
        self.depth = outer;
        Ok(left)
    }

    fn type_check_operator(
        &self,
        operator: &Expression,
        left: &YaraType,
        right: Option<&YaraType>,
    ) -> Result<YaraType, RuleError> {
        let at = operator.span.start;
        let kind = &operator.expr;
        if let ExpressionKind::Matches(_, pattern) = kind {
            strings::check_condition_regex(pattern, self.source)?;
        }

        let second = right.unwrap_or(left);
        let result = infer_result_type(kind, left, second).ok_or_else(|| operand_types_error(at, left, right))?;
        if let (YaraType::Integer(_), YaraType::Integer(left), YaraType::Integer(right)) = (&result, left, second) {
            return fold_constants(kind, *left, *right)
                .map(YaraType::Integer)
                .map_err(|cause| compile_error(at, cause));
        }
        Ok(result)
    }

    /// Checks an expression in a YARA condition that is not a unary or binary operation, and returns its type. An
    /// integer type carries its value if that is a constant, and `None` if it depends on the scanned file. Fails if
    /// either scanner, YARA or YARA-X, would not compile the expression.
    fn infer_operand_type(&mut self, expression: &Expression) -> Result<YaraType, RuleError> {
        let at = expression.span.start;
        match &expression.expr {
            E::Integer(value) => Ok(YaraType::Integer(Some(*value))),
            E::Double(_) => Ok(YaraType::Float),
            E::Bytes(_) => Ok(YaraType::Text),
            E::Regex(pattern) => strings::check_condition_regex(pattern, self.source).map(|()| YaraType::Regex),
            E::Identifier(identifier) => self.infer_identifier_type(identifier),
            E::Entrypoint => {
                Err(compile_error(at, "YARA-X has no `entrypoint`; use `pe.entry_point` or `elf.entry_point`"))
            }
            E::Filesize => Ok(YaraType::Integer(None)),

            // `uint16(addr)` reads from the file. The minimum `i64::MIN` allows any integer as the address.
            E::ReadInteger { addr, .. } => {
                self.check_and_evaluate_integer(addr, i64::MIN).map(|_| YaraType::Integer(None))
            }

            // `#a` and `#a in (from..to)` count the matches of the string `$a`.
            E::Count(name) => self.check_anonymous_string_scope(at, name).map(|()| YaraType::Integer(None)),
            E::CountInRange { variable_name, from, to, .. } => {
                self.check_anonymous_string_scope(at, variable_name)?;
                self.check_range(from, to).map(|()| YaraType::Integer(None))
            }

            // `@a[n]` and `!a[n]` are the offset and length of the nth match, counted from 1.
            E::Offset { variable_name, occurence_number } | E::Length { variable_name, occurence_number } => {
                self.check_anonymous_string_scope(at, variable_name)?;
                self.check_and_evaluate_integer(occurence_number, 1).map(|_| YaraType::Integer(None))
            }

            // Everything else is true or false, such as `$a at 0` or `any of them`.
            test => self.check_predicate(at, test).map(|()| YaraType::Boolean),
        }
    }

    /// Checks an expression whose result is a boolean: `and`, `or`, a string match, a quantifier or a loop.
    fn check_predicate(&mut self, at: usize, test: &ExpressionKind) -> Result<(), RuleError> {
        match test {
            E::And(operands) | E::Or(operands) => {
                operands.iter().try_for_each(|operand| self.check_usable_as_boolean(operand))
            }

            // `$a`, `$a at 100` and `$a in (0..100)`.
            E::Variable(name) => self.check_anonymous_string_scope(at, name),
            E::VariableAt { variable_name, offset, .. } => {
                self.check_anonymous_string_scope(at, variable_name)?;
                self.check_and_evaluate_integer(offset, 0).map(drop)
            }
            E::VariableIn { variable_name, from, to, .. } => {
                self.check_anonymous_string_scope(at, variable_name)?;
                self.check_range(from, to)
            }

            _ => self.check_quantified_expression(at, test),
        }
    }

    /// Checks a YARA expression with a quantifier, such as `2 of ($a*)` or `for any i in (1..3) : (...)`. In the
    /// syntax tree, `selection` is the quantifier (`2`, `any`) and `set` is what it counts. `at` is the
    /// expression's offset, for error messages. Other expressions pass.
    fn check_quantified_expression(&mut self, at: usize, test: &ExpressionKind) -> Result<(), RuleError> {
        // Only a plain `of` may count in percent, as in `50% of them`.
        let may_be_percent = matches!(test, E::For { body: None, .. } | E::ForRules { .. });

        match test {
            // A set of strings, which may have to match within a range, or at an offset of at least 0.
            E::For { selection, set, body: None } => self.check_string_set(selection, set, may_be_percent),
            E::ForIn { selection, set, from, to } => {
                self.check_string_set(selection, set, may_be_percent)?;
                self.check_range(from, to)
            }
            E::ForAt { selection, set, offset } => {
                self.check_string_set(selection, set, may_be_percent)?;
                self.check_and_evaluate_integer(offset, 0).map(drop)
            }

            // A set of rules. References to rules are looked up by position, so the name can be left empty.
            E::ForRules { selection, set } => {
                self.check_quantifier(selection, may_be_percent)?;
                for rule in &set.elements {
                    let is_rule = (self.resolve)(rule.span.start, "") == Some(YaraType::Rule);
                    ensure(is_rule, rule.span.start, "`of` names no earlier rule of the file")?;
                }
                Ok(())
            }

            // Loops that evaluate a body for each string of a set, or for each value of a variable.
            E::For { selection, set, body: Some(body) } => {
                self.check_string_set(selection, set, may_be_percent)?;
                self.check_string_loop(at, body)
            }
            E::ForIdentifiers { selection, identifiers, iterator, body, .. } => {
                self.check_quantifier(selection, may_be_percent)?;
                self.check_variable_loop(at, identifiers, iterator, body)
            }
            _ => Ok(()),
        }
    }

    /// Checks the body of a loop over strings, in which a bare `$` is the current string.
    fn check_string_loop(&mut self, at: usize, body: &Expression) -> Result<(), RuleError> {
        ensure(!self.has_string, at, "a loop over strings is inside another")?;
        self.has_string = true;
        self.check_loop_body(body)?;
        self.has_string = false;
        Ok(())
    }

    /// Checks the body of `for … in`, with the loop's variables in scope.
    fn check_variable_loop(
        &mut self,
        at: usize,
        variables: &[String],
        iterator: &ForIterator,
        body: &Expression,
    ) -> Result<(), RuleError> {
        let types = self.infer_loop_variable_types(iterator)?;
        ensure(types.len() == variables.len(), at, "the loop has the wrong number of variables")?;

        let outer_locals = self.locals.len();
        for (name, variable_type) in variables.iter().zip(types) {
            let is_free = !tokens::is_keyword(name) && self.locals.iter().all(|(known, _)| known != name);
            ensure(is_free, at, "the loop's variable is a keyword, or is in use")?;
            self.locals.push((name.clone(), variable_type));
        }

        self.check_loop_body(body)?;
        self.locals.truncate(outer_locals);
        Ok(())
    }

    fn check_usable_as_boolean(&mut self, expression: &Expression) -> Result<(), RuleError> {
        let found = self.infer_expression_type(expression)?;
        if is_usable_as_boolean(&found) {
            Ok(())
        } else {
            Err(type_mismatch_error(expression, "a truth value", &found))
        }
    }

    /// The value of an integer, if it is constant.
    fn check_and_evaluate_integer(&mut self, expression: &Expression, least: i64) -> Result<Option<i64>, RuleError> {
        match self.infer_expression_type(expression)? {
            YaraType::Integer(Some(value)) if value < least => {
                Err(compile_error(expression.span.start, format!("the number must be at least {least}")))
            }
            YaraType::Integer(value) => Ok(value),
            YaraType::Unknown => Ok(None),
            other => Err(type_mismatch_error(expression, "an integer", &other)),
        }
    }

    fn check_range(&mut self, from: &Expression, to: &Expression) -> Result<(), RuleError> {
        let bounds = self.check_and_evaluate_integer(from, 0)?.zip(self.check_and_evaluate_integer(to, 0)?);
        ensure(bounds.is_none_or(|(from, to)| from <= to), from.span.start, "the range ends before it begins")
    }

    fn check_anonymous_string_scope(&self, at: usize, name: &str) -> Result<(), RuleError> {
        ensure(self.has_string || !name.is_empty(), at, "a string without a name is used outside `for` and `of`")
    }

    fn check_string_set(
        &mut self,
        selection: &ForSelection,
        set: &VariableSet,
        may_be_percent: bool,
    ) -> Result<(), RuleError> {
        match set.elements.iter().find(|element| element.name.is_empty() && !element.is_wildcard) {
            Some(element) => Err(compile_error(element.span.start, "`$` names no string")),
            None => self.check_quantifier(selection, may_be_percent),
        }
    }

    fn check_quantifier(&mut self, selection: &ForSelection, may_be_percent: bool) -> Result<(), RuleError> {
        let ForSelection::Expr { expr, as_percent } = selection else { return Ok(()) };
        let value = self.check_and_evaluate_integer(expr, i64::from(*as_percent))?;
        let at = expr.span.start;
        ensure(!as_percent || may_be_percent, at, "YARA does not allow a percentage with `for`, `in` or `at`")?;
        ensure(!as_percent || value.is_none_or(|percent| percent <= 100), at, "the percentage is above 100")
    }

    fn check_loop_body(&mut self, body: &Expression) -> Result<(), RuleError> {
        self.loops += 1;
        if self.loops > LOOPS_MAX {
            return Err(compile_error(body.span.start, format!("more than {LOOPS_MAX} loops are nested")));
        }
        self.check_usable_as_boolean(body)?;
        self.loops -= 1;
        Ok(())
    }

    /// The types of a loop's variables. An unknown collection is assumed to be an array.
    fn infer_loop_variable_types(&mut self, iterator: &ForIterator) -> Result<Vec<YaraType>, RuleError> {
        match iterator {
            ForIterator::Range { from, to } => self.check_range(from, to).map(|()| vec![YaraType::Integer(None)]),
            ForIterator::List(items) => Ok(vec![self.infer_item_type(items)?]),
            ForIterator::Identifier(identifier) => self.infer_collection_entry_types(identifier),
        }
    }

    /// Returns the type of a list's items, which must all be integers, or all be strings.
    fn infer_item_type(&mut self, items: &[Expression]) -> Result<YaraType, RuleError> {
        let mut common = YaraType::Unknown;
        for item in items {
            common = match (self.infer_expression_type(item)?, common) {
                (YaraType::Integer(_), YaraType::Integer(_) | YaraType::Unknown) => YaraType::Integer(None),
                (YaraType::Text, YaraType::Text | YaraType::Unknown) => YaraType::Text,
                (YaraType::Unknown, common) => common,
                (other, _) => return Err(type_mismatch_error(item, "only integers or only strings", &other)),
            };
        }
        Ok(common)
    }

    /// A module's array (`[]`) gives one loop variable. Its dictionary (`{}`) gives a key and a value.
    fn infer_collection_entry_types(&mut self, identifier: &Identifier) -> Result<Vec<YaraType>, RuleError> {
        match self.infer_identifier_type(identifier)? {
            YaraType::Member(path) if is_known_member_path(&format!("{path}[]")) => {
                Ok(vec![YaraType::from_member_path(path + "[]")])
            }
            YaraType::Member(path) if is_known_member_path(&format!("{path}{{}}")) => {
                Ok(vec![YaraType::Text, YaraType::from_member_path(path + "{}")])
            }
            YaraType::Unknown => Ok(vec![YaraType::Unknown]),
            other => {
                Err(compile_error(identifier.name_span.start, format!("a loop cannot run over {}", other.describe())))
            }
        }
    }

    fn infer_identifier_type(&mut self, identifier: &Identifier) -> Result<YaraType, RuleError> {
        // The parser saw the name with its underscores masked.
        let at = identifier.name_span.start;
        let name = self.source.get(identifier.name_span.clone()).unwrap_or_default();
        let local = self.locals.iter().find(|(known, _)| *known == identifier.name).map(|(_, found)| found.clone());
        let found = if tokens::is_keyword(name) { None } else { local.or_else(|| (self.resolve)(at, name)) };
        let mut found =
            found.ok_or_else(|| compile_error(at, format!("`{}` is not defined here", escape_for_display(name))))?;

        for operation in &identifier.operations {
            found = self.infer_member_access_type(found, &operation.op, operation.span.start)?;
        }
        Ok(found)
    }

    /// Returns the type of `owner.field`, `owner[index]` or `owner(arguments)`. An owner of unknown type allows all
    /// three.
    fn infer_member_access_type(
        &mut self,
        owner: YaraType,
        operation: &IdentifierOperationType,
        at: usize,
    ) -> Result<YaraType, RuleError> {
        match operation {
            IdentifierOperationType::Subfield(name) => infer_field_type(owner, name, at),
            IdentifierOperationType::Subscript(index) => self.infer_subscript_type(owner, index, at),
            IdentifierOperationType::FunctionCall(arguments) => self.infer_call_type(&owner, arguments, at),
        }
    }

    /// Returns the type of `owner[index]`. In the paths of a module, `[]` marks an array and `{}` a dictionary.
    fn infer_subscript_type(&mut self, owner: YaraType, index: &Expression, at: usize) -> Result<YaraType, RuleError> {
        let has_member = |path: &str, rest: &str| is_known_member_path(&format!("{path}{rest}"));
        match owner {
            YaraType::Unknown => self.check_usable_as_boolean(index).map(|()| YaraType::Unknown),
            YaraType::Member(path) if has_member(&path, "[]") => {
                self.check_and_evaluate_integer(index, 0).map(|_| YaraType::from_member_path(path + "[]"))
            }
            YaraType::Member(path) if has_member(&path, "{}") => match self.infer_expression_type(index)? {
                YaraType::Text | YaraType::Unknown => Ok(YaraType::from_member_path(path + "{}")),
                other => Err(type_mismatch_error(index, "a string", &other)),
            },
            other => Err(compile_error(at, format!("{} has no elements", other.describe()))),
        }
    }

    /// Returns the type of `owner(arguments)`.
    fn infer_call_type(
        &mut self,
        owner: &YaraType,
        arguments: &[Expression],
        at: usize,
    ) -> Result<YaraType, RuleError> {
        let types =
            arguments.iter().map(|argument| self.infer_expression_type(argument)).collect::<Result<Vec<_>, _>>()?;
        infer_return_type(owner, &types).ok_or_else(|| {
            compile_error(at, format!("{} cannot be called like this in both YARA and YARA-X", owner.describe()))
        })
    }
}

/// Returns the type of `owner.name`.
fn infer_field_type(owner: YaraType, name: &str, at: usize) -> Result<YaraType, RuleError> {
    match owner {
        YaraType::Unknown => Ok(YaraType::Unknown),
        YaraType::Member(path) if is_known_member_path(&format!("{path}.{name}")) => {
            Ok(YaraType::from_member_path(format!("{path}.{name}")))
        }
        other => {
            let cause =
                format!("{} has no field `{}` in both YARA and YARA-X", other.describe(), escape_for_display(name));
            Err(compile_error(at, cause))
        }
    }
}

fn infer_return_type(function: &YaraType, arguments: &[YaraType]) -> Option<YaraType> {
    let YaraType::Member(path) = function else { return (*function == YaraType::Unknown).then_some(YaraType::Unknown) };
    let takes = |letters: &str| {
        letters.len() == arguments.len()
            && arguments.iter().zip(letters.chars()).all(|(it, letter)| it.matches_type_letter(letter))
    };
    let prefix = format!("{path}(");
    let signature = members_with_prefix(&prefix).find(|(rest, _)| takes(rest.trim_end_matches(')')));
    signature.map(|(_, type_name)| YaraType::from_name(type_name))
}

/// Returns the operands of an operator in a YARA condition: one for a unary operator such as `not a`, and two for a
/// binary one such as `a + b`. Returns `None` for any other expression, including `and` and `or`.
fn operands(expression: &Expression) -> Option<(&Expression, Option<&Expression>)> {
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
fn infer_result_type(operator: &ExpressionKind, left: &YaraType, right: &YaraType) -> Option<YaraType> {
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
fn fold_constants(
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

const fn is_usable_as_boolean(found: &YaraType) -> bool {
    !matches!(found, YaraType::Regex | YaraType::Member(_))
}
