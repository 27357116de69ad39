//! The parser. It stops at the first error, where upstream's recovers and may report more.
//!
//! **Invariant:** no tree is higher than [`MAX_HEIGHT`], so every later pass may recurse
//! (`the_deepest_expressions_fit_into_half_a_stack`).

mod lexer;
mod macros;

use lexer::{Kind, Token};

use crate::issue::Issue;
use crate::shape::RESERVED;
use crate::tree::{Expr, Op, Selection};
use crate::value::Value;

/// Maximum number of characters of an expression, as upstream.
const MAX_SOURCE_CHARS: usize = 100_000;
/// Maximum length of a chain of operators, selections and calls, as upstream. Terms of `&&` and `||` do not add up.
pub(crate) const MAX_HEIGHT: usize = 250;
/// Maximum nesting of brackets. Upstream allows 250, but a level takes several of the parser's stack frames.
const MAX_NESTING: usize = 100;

const OPERAND_TOKENS: &str =
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}";

/// The binary operators, from the lowest precedence to the highest.
const PRECEDENCE: [&[&str]; 5] =
    [&["||"], &["&&"], &["==", "!=", "<", "<=", ">", ">=", "in"], &["+", "-"], &["*", "/", "%"]];

type Parsed = Result<Expr, Issue>;

pub(crate) fn parse(source: &str) -> Parsed {
    let size = source.chars().count();
    if size > MAX_SOURCE_CHARS {
        let message = format!("expression code point size exceeds limit: size: {size}, limit {MAX_SOURCE_CHARS}");
        return Err(Issue { at: None, message });
    }
    let mut parser = Parser { tokens: lexer::tokens(source)?, next: 0, nesting: 0 };
    let expr = parser.expression()?;
    match (&parser.peek(0).kind, &parser.peek(1).kind) {
        (Kind::End, _) => Ok(expr),
        (_, Kind::End) => Err(parser.unexpected("extraneous", "<EOF>")),
        _ => Err(parser.unexpected("mismatched", "<EOF>")),
    }
}

struct Parser<'s> {
    tokens: Vec<Token<'s>>,
    next: usize,
    nesting: usize,
}

impl<'s> Parser<'s> {
    fn expression(&mut self) -> Parsed {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(too_deep(MAX_NESTING));
        }
        let mut expr = self.binary(0)?;
        if let Some(at) = self.take("?") {
            expr = self.conditional(expr, at)?;
        }
        self.nesting -= 1;
        Ok(expr)
    }

    /// Parses a chain `a ? b : c ? d : e` in a loop, so that it does not count as nesting.
    fn conditional(&mut self, mut last: Expr, at: usize) -> Parsed {
        let mut arms = Vec::new();
        let mut mark = Some(at);
        while let Some(at) = mark {
            arms.push((last, self.binary(0)?, at));
            self.expect(":")?;
            last = self.binary(0)?;
            mark = self.take("?");
        }
        arms.into_iter().try_rfold(last, |otherwise, (condition, then, at)| {
            bounded(Expr::new(Op::Conditional, vec![condition, then, otherwise], at))
        })
    }

    fn binary(&mut self, loosest: usize) -> Parsed {
        let mut left = self.unary()?;
        while let Some(level) = (loosest..PRECEDENCE.len()).find(|&l| PRECEDENCE[l].iter().any(|s| self.is_at(0, s))) {
            let (symbol, at) = self.advance();
            // The right side recurses without a bracket, once for each level of precedence.
            self.nesting += 1;
            let right = self.binary(level + 1)?;
            self.nesting -= 1;
            left = join(left, symbol, right, at)?;
        }
        Ok(left)
    }

    fn unary(&mut self) -> Parsed {
        let at = self.peek(0).at;
        let symbol = if self.is_at(0, "!") { "!" } else { "-" };
        let mut is_applied = false;
        let is_sign = self.is_at_negative_number();
        while !is_sign && self.take(symbol).is_some() {
            is_applied = !is_applied;
        }
        let operand = self.primary().and_then(|primary| self.suffixes(primary));
        if is_applied {
            macros::call(&format!("{symbol}_"), false, vec![operand?], at).and_then(bounded)
        } else {
            operand
        }
    }

    fn suffixes(&mut self, mut expr: Expr) -> Parsed {
        while self.is_at(0, ".") || self.is_at(0, "[") {
            let (symbol, at) = self.advance();
            let optional = self.take("?").is_some();
            let next = if symbol == "." { self.member(expr, optional, at) } else { self.index(expr, optional, at) };
            expr = next.and_then(bounded)?;
        }
        Ok(expr)
    }

    fn index(&mut self, operand: Expr, optional: bool, at: usize) -> Parsed {
        let index = self.expression()?;
        self.expect("]")?;
        Ok(Expr::new(Op::Index { optional }, vec![operand, index], at))
    }

    fn member(&mut self, operand: Expr, optional: bool, at: usize) -> Parsed {
        let token = self.peek(0);
        if token.kind == Kind::Symbol && RESERVED.contains(&token.text) {
            return Err(self.unexpected("mismatched", "IDENTIFIER"));
        }
        if token.kind != Kind::Identifier {
            let text = if token.kind == Kind::End { "" } else { token.text };
            return Err(Issue::new(token.at, format!("Syntax error: no viable alternative at input '.{text}'")));
        }
        let (name, _) = self.advance();
        if !optional && self.is_at(0, "(") {
            return self.call(name, vec![operand]);
        }
        let selection = if optional { Selection::Optional } else { Selection::Plain };
        Ok(Expr::new(Op::Select(name.into(), selection), vec![operand], at))
    }

    fn call(&mut self, name: &str, mut args: Vec<Expr>) -> Parsed {
        let has_receiver = !args.is_empty();
        let (_, at) = self.advance();
        let mut has_more = !self.is_at(0, ")");
        while has_more {
            args.push(self.expression()?);
            has_more = self.take(",").is_some();
        }
        self.expect(")")?;
        macros::call(name, has_receiver, args, at).and_then(bounded)
    }

    fn primary(&mut self) -> Parsed {
        if self.take("(").is_some() {
            return self.expression().and_then(|inner| self.expect(")").map(|()| inner));
        }
        if self.is_at(0, "[") || self.is_at(0, "{") {
            return self.aggregate();
        }
        if self.peek(1).kind == Kind::Identifier {
            self.take(".");
        }
        if self.peek(0).kind != Kind::Identifier {
            return self.literal();
        }
        if let Some(tokens) = self.type_name_length() {
            return self.object(tokens);
        }
        let (name, at) = self.advance();
        if RESERVED.contains(&name) {
            return Err(Issue::new(at, format!("reserved identifier: {name}")));
        }
        if self.is_at(0, "(") {
            self.call(name, Vec::new())
        } else {
            Ok(Expr::new(Op::Name(name.into()), Vec::new(), at))
        }
    }

    /// Returns the number of tokens in the name of a type, if `a.b.c{` follows.
    fn type_name_length(&self) -> Option<usize> {
        let mut length = 1;
        while self.is_at(length, ".") && self.peek(length + 1).kind == Kind::Identifier {
            length += 2;
        }
        self.is_at(length, "{").then_some(length)
    }

    fn object(&mut self, name_tokens: usize) -> Parsed {
        let name: String = (0..name_tokens).map(|_| self.advance().0).collect();
        let (_, at) = self.advance();
        let mut args = Vec::new();
        let mut fields = Vec::new();
        while !self.is_at(0, "}") {
            let optional = self.take("?").is_some();
            if self.peek(0).kind != Kind::Identifier {
                return Err(self.unexpected("mismatched", "{'}', ',', '?', IDENTIFIER, ESC_IDENTIFIER}"));
            }
            fields.push((self.advance().0.into(), optional));
            self.expect(":")?;
            args.push(self.expression()?);
            if self.take(",").is_none() {
                break;
            }
        }
        if self.take("}").is_none() {
            return Err(self.unexpected("mismatched", "{'}', ','}"));
        }
        bounded(Expr::new(Op::Object(name.into(), fields), args, at))
    }

    fn aggregate(&mut self) -> Parsed {
        let (opening, at) = self.advance();
        let is_map = opening == "{";
        let closing = if is_map { "}" } else { "]" };
        let (mut args, mut optional) = (Vec::new(), Vec::new());
        while !self.is_at(0, closing) {
            optional.push(self.take("?").is_some());
            args.push(self.expression()?);
            if is_map {
                self.expect(":")?;
                args.push(self.expression()?);
            }
            if self.take(",").is_none() {
                break;
            }
        }
        if self.take(closing).is_none() {
            return Err(self.unexpected("mismatched", &format!("{{'{closing}', ','}}")));
        }
        bounded(Expr::new(if is_map { Op::Map(optional) } else { Op::List(optional) }, args, at))
    }

    fn literal(&mut self) -> Parsed {
        let at = self.peek(0).at;
        let is_negative = self.is_at_negative_number() && self.take("-").is_some();
        let Token { kind, text, .. } = self.peek(0);
        let invalid = |ty: &str| Issue::new(at, format!("invalid {ty} literal"));
        let value = match (kind, *text) {
            (Kind::Int, _) => {
                let number = magnitude(text).map(|n| if is_negative { -i128::from(n) } else { n.into() });
                Value::Int(number.and_then(|n| n.try_into().ok()).ok_or_else(|| invalid("int"))?)
            }
            (Kind::Uint, _) => Value::Uint(magnitude(&text[..text.len() - 1]).ok_or_else(|| invalid("uint"))?),
            (Kind::Double, _) => {
                let number = text.parse().ok().filter(|n: &f64| n.is_finite()).ok_or_else(|| invalid("double"))?;
                Value::Double(if is_negative { -number } else { number })
            }
            (Kind::String(content), _) => Value::text(content),
            (Kind::Bytes(content), _) => Value::Bytes(content[..].into()),
            (Kind::Symbol, "true" | "false") => Value::Bool(*text == "true"),
            (Kind::Symbol, "null") => Value::Null,
            (Kind::Symbol | Kind::Identifier | Kind::End, _) => {
                let is_stray = !matches!(self.peek(1).kind, Kind::Symbol | Kind::End);
                return Err(self.unexpected(if is_stray { "extraneous" } else { "mismatched" }, OPERAND_TOKENS));
            }
        };
        self.advance();
        Ok(Expr::new(Op::Constant(value), Vec::new(), at))
    }

    fn peek(&self, ahead: usize) -> &Token<'s> {
        &self.tokens[(self.next + ahead).min(self.tokens.len() - 1)]
    }

    fn is_at(&self, ahead: usize, symbol: &str) -> bool {
        let token = self.peek(ahead);
        token.text == symbol && token.kind == Kind::Symbol
    }

    fn is_at_negative_number(&self) -> bool {
        self.is_at(0, "-") && matches!(self.peek(1).kind, Kind::Int | Kind::Double)
    }

    /// Consumes the next token and returns its text and offset.
    fn advance(&mut self) -> (&'s str, usize) {
        let Token { text, at, .. } = *self.peek(0);
        self.next += 1;
        (text, at)
    }

    /// Consumes the next token if it is `symbol`, and returns its offset.
    fn take(&mut self, symbol: &str) -> Option<usize> {
        self.is_at(0, symbol).then(|| self.advance().1)
    }

    fn expect(&mut self, symbol: &str) -> Result<(), Issue> {
        if self.take(symbol).is_some() {
            return Ok(());
        }
        let token = self.peek(0);
        if token.kind == Kind::End && symbol == ")" {
            return Err(Issue::new(token.at, "Syntax error: missing ')' at '<EOF>'"));
        }
        Err(self.unexpected(if self.is_at(1, symbol) { "extraneous" } else { "mismatched" }, &format!("'{symbol}'")))
    }

    fn unexpected(&self, adjective: &str, expected: &str) -> Issue {
        let token = self.peek(0);
        Issue::new(token.at, format!("Syntax error: {adjective} input '{}' expecting {expected}", token.text))
    }
}

fn join(mut left: Expr, symbol: &str, right: Expr, at: usize) -> Parsed {
    let decisive = symbol == "||";
    bounded(match symbol {
        "&&" | "||" if matches!(left.op, Op::Logic { decisive: same } if same == decisive) => {
            left.height = left.height.max(right.height + 1);
            left.args.push(right);
            left
        }
        "&&" | "||" => Expr::new(Op::Logic { decisive }, vec![left, right], at),
        "in" => macros::call("@in", false, vec![left, right], at)?,
        _ => macros::call(&format!("_{symbol}_"), false, vec![left, right], at)?,
    })
}

fn magnitude(text: &str) -> Option<u64> {
    text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| u64::from_str_radix(hex, 16)).ok()
}

fn bounded(expr: Expr) -> Parsed {
    if expr.height > MAX_HEIGHT {
        Err(Issue { at: None, message: "max recursion depth exceeded".into() })
    } else {
        Ok(expr)
    }
}

fn too_deep(limit: usize) -> Issue {
    Issue { at: None, message: format!("expression recursion limit exceeded: {limit}") }
}
