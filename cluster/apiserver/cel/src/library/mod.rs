//! The functions of CEL and of Kubernetes, as tables of signatures, cost formulas and bodies.
//!
//! A signature reads `receiver:name(parameters) result`. `[T]` is a list, `{K V}` a map, `?T` an optional, and `A` and
//! `B` are type parameters. Signatures that share a body are joined by `; `. A suffix `for int uint` repeats a
//! signature with each of these types in place of `$`.

mod amounts;
mod authorizer;
pub(crate) mod convert;
pub(crate) mod format;
pub(crate) mod lists;
mod network;
mod operators;
mod strings;
pub(crate) mod time;
mod url;
mod well_formed;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

pub(crate) use amounts::Amount;
pub(crate) use well_formed::NamedFormat;

use crate::access::Authorize;
use crate::cost::Cost;
use crate::meter::{Meter, Outcome};
use crate::regex::Regex;
use crate::types::{Opaque, Type};
use crate::value::{Foreign, List, Value, no_overload};

type Body = for<'a> fn(&Args<'_, 'a>) -> Outcome<Value<'a>>;

/// A row of a table of functions.
struct Function(&'static str, Cost, Body);

const TABLES: [&[Function]; 10] = [
    operators::FUNCTIONS,
    convert::FUNCTIONS,
    time::FUNCTIONS,
    strings::FUNCTIONS,
    lists::FUNCTIONS,
    network::FUNCTIONS,
    url::FUNCTIONS,
    amounts::FUNCTIONS,
    well_formed::FUNCTIONS,
    authorizer::FUNCTIONS,
];

#[derive(Debug)]
pub(crate) struct Overload {
    pub has_receiver: bool,
    /// The receiver, if there is one, comes first.
    pub parameters: Vec<Type>,
    pub result: Type,
    pub cost: Cost,
    pub run: Body,
}

/// Returns the overloads of the function `name`.
pub(crate) fn overloads(name: &str) -> &'static [Overload] {
    static BY_NAME: LazyLock<BTreeMap<String, Vec<Overload>>> = LazyLock::new(|| {
        let mut by_name = BTreeMap::<String, Vec<Overload>>::new();
        for function in TABLES.into_iter().flatten() {
            for signature in function.0.split("; ") {
                let (signature, types) = signature.split_once(" for ").unwrap_or((signature, ""));
                for ty in types.split(' ') {
                    let parsed = parse_signature(&signature.replace('$', ty), function);
                    let (name, overload) =
                        parsed.unwrap_or_else(|| panic!("malformed signature in a table: {signature}"));
                    by_name.entry(name).or_default().push(overload);
                }
            }
        }
        by_name
    });
    BY_NAME.get(name).map_or(&[], Vec::as_slice)
}

fn parse_signature(signature: &str, &Function(_, cost, run): &Function) -> Option<(String, Overload)> {
    let (head, tail) = signature.split_once('(')?;
    let (parameters, result) = tail.split_once(") ")?;
    let (receiver, name) = head.split_once(':').map_or((None, head), |(receiver, name)| (Some(receiver), name));
    let parameters =
        receiver.into_iter().chain(parameters.split_terminator(", ")).map(parse_type).collect::<Option<_>>()?;
    Some((
        name.to_owned(),
        Overload { has_receiver: receiver.is_some(), parameters, result: parse_type(result)?, cost, run },
    ))
}

fn parse_type(text: &str) -> Option<Type> {
    Some(match text {
        "A" => Type::Parameter(0),
        "B" => Type::Parameter(1),
        "dyn" => Type::Dyn,
        "type" => Type::Meta(Arc::new(Type::Parameter(0))),
        "timestamp" => Type::Timestamp,
        "duration" => Type::Duration,
        "URL" => Type::Opaque(Opaque::Url),
        "Quantity" => Type::Opaque(Opaque::Quantity),
        "Format" => Type::Opaque(Opaque::Format),
        "Semver" => Type::Opaque(Opaque::Semver),
        "Authorizer" => Type::Opaque(Opaque::Authorizer),
        "PathCheck" => Type::Opaque(Opaque::PathCheck),
        "GroupCheck" => Type::Opaque(Opaque::GroupCheck),
        "ResourceCheck" => Type::Opaque(Opaque::ResourceCheck),
        "Decision" => Type::Opaque(Opaque::Decision),
        _ => match text.split_at_checked(1)? {
            ("?", inner) => Type::optional(parse_type(inner)?),
            ("[", item) => Type::list(parse_type(item.strip_suffix(']')?)?),
            ("{", entry) => {
                let (key, value) = entry.strip_suffix('}')?.split_once(' ')?;
                Type::map(parse_type(key)?, parse_type(value)?)
            }
            _ => Type::named(text)?,
        },
    })
}

impl Overload {
    /// Returns true if the arguments have the parameters' types. Only the first item of a list is checked, as upstream.
    pub(crate) fn accepts(&self, values: &[Value<'_>], meter: &Meter) -> bool {
        self.parameters.iter().zip(values).all(|(ty, value)| has_type(value, ty, meter))
    }
}

fn has_type(value: &Value<'_>, ty: &Type, meter: &Meter) -> bool {
    match (ty, value) {
        (Type::Dyn | Type::Parameter(_), _)
        | (Type::Map(..), Value::Map(_))
        | (Type::Optional(_), Value::Optional(_)) => true,
        // `flatten` also takes a list that is flat already.
        (Type::List(item), Value::List(_)) if matches!(**item, Type::List(_)) => true,
        (Type::List(item), Value::List(list)) => {
            // An item that cannot be read is reported when the function reads it.
            list.iter(meter).next().and_then(Result::ok).is_none_or(|first| has_type(&first, item, meter))
        }
        _ => value.shallow_type() == *ty,
    }
}

/// The arguments of a call, the receiver first. The accessors fail with `no such overload` on another type.
pub(crate) struct Args<'c, 'a> {
    pub values: &'c [Value<'a>],
    pub meter: &'c Meter,
    pub regex: Option<&'c Regex>,
    pub authorize: Option<Authorize<'a>>,
}

impl<'c, 'a> Args<'c, 'a> {
    fn text(&self, index: usize) -> Outcome<&'c str> {
        self.values[index].as_text().ok_or_else(no_overload)
    }

    fn int(&self, index: usize) -> Outcome<i64> {
        self.optional_int(index).ok_or_else(no_overload)
    }

    fn optional_int(&self, index: usize) -> Option<i64> {
        self.values.get(index)?.as_int()
    }

    fn list(&self, index: usize) -> Outcome<&'c List<'a>> {
        if let Value::List(list) = &self.values[index] { Ok(list) } else { Err(no_overload()) }
    }

    fn items(&self, index: usize) -> Outcome<Vec<Value<'a>>> {
        self.list(index)?.to_vec(self.meter)
    }

    fn foreign(&self, index: usize) -> Outcome<&'c Foreign> {
        if let Value::Foreign(foreign) = &self.values[index] { Ok(foreign) } else { Err(no_overload()) }
    }

    /// Returns a new string, and counts its memory.
    fn string(&self, text: &str) -> Outcome<Value<'a>> {
        self.meter.allocate(text.len())?;
        Ok(Value::text(text))
    }

    /// Returns a new list of strings, and counts its memory.
    fn strings(&self, texts: &mut dyn Iterator<Item = &str>) -> Outcome<Value<'a>> {
        List::build(
            texts.map(|text| self.meter.allocate_items(1).and_then(|()| self.string(text))).collect::<Outcome<_>>()?,
        )
    }
}
