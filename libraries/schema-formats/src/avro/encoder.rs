//! Encodes JSON as Avro records. A union is given as its plain value, or with the name of a branch, as in `{"string": "a"}`.
//!
//! For a plain value, the encoder finds the branch by trial: it writes the value with one branch after the other, and removes the
//! output of each attempt that fails or is inexact. For that, the functions that write a value return its [`Loss`]: how much the
//! encoded value differs from the given one. The loss of a record, array or map is the largest loss of its parts.
//!
//! A plain value is *ambiguous*, and refused, if two branches fit equally well that mean different things, such as two records.

use std::collections::HashMap;
use std::fmt;

use lockgate_common::varint::put_signed;

use super::AvroSchema;
use super::limits::{MAX_ENCODING_STEPS, MAX_RECORD_DEPTH, MAX_RECORD_GROWTH_BYTES};
use super::scalars::{self, Loss, write_bytes};
use super::types::{Field, Kind, NamedList, TypeId, Types};
use crate::exact_json::Json;
use crate::{EncodedRecord, Notation, SchemaError};

/// The reasons of more branches would not fit into a message.
const MAX_REPORTED_BRANCHES: usize = 10;
/// [`MAX_ENCODING_STEPS`] applies to each started block of this many bytes of a record's text.
const TEXT_BYTES_PER_ALLOWANCE: usize = 1_000;
/// An upper bound for the encoded bytes for one byte of text: a double takes eight bytes for the two characters `1,`.
const ENCODED_BYTES_PER_TEXT_BYTE: usize = 5;
/// A block without items, which ends an array or a map.
const END_OF_BLOCKS: u8 = 0;

impl AvroSchema {
    pub(crate) fn encode(
        &self,
        record: &Json<'_>,
        text_bytes: usize,
        notation: Notation,
    ) -> Result<EncodedRecord, SchemaError> {
        let steps = MAX_ENCODING_STEPS.saturating_mul(1 + text_bytes / TEXT_BYTES_PER_ALLOWANCE);
        let mut encoder = Encoder::new(&self.types, text_bytes, steps);
        encoder.value(self.root, record, &Place::root(notation))?;

        match encoder.ambiguity {
            Some(error) => Err(error),
            None => Ok(EncodedRecord { bytes: encoder.out, warning: encoder.warning }),
        }
    }
}

/// The branch that a union's plain value gets. `None` if it is invalid or ambiguous, looks like a named branch, or takes more steps
/// than are left.
pub(super) fn chosen_branch(
    types: &Types,
    branches: &[TypeId],
    text: &str,
    notation: Notation,
    steps_left: &mut usize,
) -> Option<TypeId> {
    let json = Json::parse(text).ok()?;
    let mut encoder = Encoder::new(types, text.len(), *steps_left);
    let trial = encoder.try_branches(branches, &json, &Place::root(notation));
    *steps_left = encoder.steps_left;

    let (Trial::Written { choice, .. } | Trial::Closest(choice)) = trial.ok()? else { return None };
    if choice.is_named || choice.rival_position.is_some() { None } else { Some(branches[choice.position]) }
}

/// The location of a value in the record. Messages print it as a path, such as `$.items[0].price`.
struct Place<'a> {
    parent: Option<&'a Self>,
    segment: Segment<'a>,
    depth: usize,
    /// The notation of the value. It changes inside a default, which always has the underlying notation.
    notation: Notation,
    /// A default is never ambiguous, because Avro gives it the first branch that fits.
    is_in_default: bool,
}

enum Segment<'a> {
    Root,
    Field(&'a str),
    /// A field that the record leaves out.
    Default(&'a str),
    Item(usize),
    /// A value of a map. Its key is not printed, because keys are the user's data.
    Entry,
}

impl<'a> Place<'a> {
    fn root(notation: Notation) -> Self {
        Self { parent: None, segment: Segment::Root, depth: 0, notation, is_in_default: false }
    }

    fn child(&'a self, segment: Segment<'a>) -> Self {
        Self { parent: Some(self), segment, depth: self.depth + 1, ..*self }
    }

    fn error(&self, reason: impl fmt::Display) -> SchemaError {
        SchemaError::new(format!("{self} {reason}"))
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(formatter)?;
        }
        match self.segment {
            Segment::Root => formatter.write_str("$"),
            Segment::Field(name) => write!(formatter, ".{name}"),
            Segment::Default(name) => write!(formatter, ".{name}(default)"),
            Segment::Item(index) => write!(formatter, "[{index}]"),
            Segment::Entry => formatter.write_str("{}"),
        }
    }
}

#[derive(Clone, Copy)]
struct Choice<'a> {
    position: usize,
    value: &'a Json<'a>,
    /// Whether the JSON names the branch, as in `{"string": "a"}`. Then `value` is the inner value.
    is_named: bool,
    /// Another branch that makes the value ambiguous.
    rival_position: Option<usize>,
}

#[derive(Clone, Copy)]
struct Fit<'a> {
    choice: Choice<'a>,
    loss: Loss,
}

/// The outcome of trying the branches of a union.
enum Trial<'a> {
    /// The branch is named, or exact and without a possible rival, and the value has been written with it.
    Written {
        choice: Choice<'a>,
        loss: Loss,
    },
    /// All branches were tried, and nothing has been written. This is the first of those that lose least.
    Closest(Choice<'a>),
    NoneFits(SchemaError),
}

struct Encoder<'a> {
    types: &'a Types,
    out: Vec<u8>,
    /// The first warning about a value in `out`.
    warning: Option<String>,
    /// The error for the first ambiguous value in `out`. It is raised at the end, or an outer union would take another branch instead.
    ambiguity: Option<SchemaError>,
    /// Caches the chosen branch, or the error if none fits, by the union and the value's address. Without this cache, nested
    /// unions would take exponential time.
    choices: HashMap<(TypeId, *const Json<'a>), Result<Choice<'a>, SchemaError>>,
    /// How many more values may be written, including those of attempts that are undone.
    steps_left: usize,
    max_output_bytes: usize,
}

impl<'a> Encoder<'a> {
    fn new(types: &'a Types, text_bytes: usize, steps_left: usize) -> Self {
        let max_output_bytes = MAX_RECORD_GROWTH_BYTES + ENCODED_BYTES_PER_TEXT_BYTE * text_bytes;
        Self {
            types,
            out: Vec::new(),
            warning: None,
            ambiguity: None,
            choices: HashMap::new(),
            steps_left,
            max_output_bytes,
        }
    }

    fn value(&mut self, id: TypeId, json: &'a Json<'a>, place: &Place<'_>) -> Result<Loss, SchemaError> {
        if place.depth > MAX_RECORD_DEPTH {
            return Err(SchemaError::new(format!("the record has more than {MAX_RECORD_DEPTH} levels")));
        }
        let fixed_size = self.types[id].fixed_size();
        let too_large =
            self.out.len() > self.max_output_bytes || fixed_size.is_some_and(|size| size > self.max_output_bytes);
        if self.steps_left == 0 || too_large {
            return Err(SchemaError::new(
                "the record is too large or too complex; name the branches of its unions, or give more fields",
            ));
        }
        self.steps_left -= 1;

        match (&self.types[id].kind, json) {
            (Kind::Union(branches), _) => self.union(id, branches, json, place),
            (Kind::Record(fields), Json::Object(_)) => self.record(fields, json, place),
            (Kind::Array(item_type), Json::Array(items)) => self.array(*item_type, items, place),
            (Kind::Map(value_type), Json::Object(_)) => self.map(*value_type, json, place),
            _ => self.scalar(id, json, place),
        }
    }

    /// Writes a value without parts. Also reports JSON of the wrong type for a record, array or map.
    fn scalar(&mut self, id: TypeId, json: &Json<'_>, place: &Place<'_>) -> Result<Loss, SchemaError> {
        let outcome = scalars::write(&mut self.out, &self.types[id], json, place.notation)
            .map_err(|reason| place.error(reason))?;
        if self.warning.is_none() {
            self.warning = outcome.warning.map(|warning| format!("{place} {warning}"));
        }
        Ok(outcome.loss)
    }

    fn array(&mut self, item_type: TypeId, items: &'a [Json<'a>], place: &Place<'_>) -> Result<Loss, SchemaError> {
        let mut loss = Loss::None;
        self.start_block(items.len());
        for (index, item) in items.iter().enumerate() {
            let item_loss = self.value(item_type, item, &place.child(Segment::Item(index)))?;
            loss = loss.max(item_loss);
        }
        self.out.push(END_OF_BLOCKS);
        Ok(loss)
    }

    fn map(&mut self, value_type: TypeId, object: &'a Json<'a>, place: &Place<'_>) -> Result<Loss, SchemaError> {
        let entries = object.entries();
        let mut loss = Loss::None;
        self.start_block(entries.len());
        for (key, value) in entries {
            write_bytes(&mut self.out, key.as_bytes());
            let value_loss = self.value(value_type, value, &place.child(Segment::Entry))?;
            loss = loss.max(value_loss);
        }
        self.out.push(END_OF_BLOCKS);
        Ok(loss)
    }

    /// Writes the number of items. An empty array or map has no block, only [`END_OF_BLOCKS`].
    fn start_block(&mut self, count: usize) {
        if count > 0 {
            put_signed(&mut self.out, count as i64);
        }
    }

    fn record(
        &mut self,
        fields: &'a NamedList<Field>,
        object: &'a Json<'a>,
        place: &Place<'_>,
    ) -> Result<Loss, SchemaError> {
        if let Some((unknown_key, _)) = object.entries().iter().find(|(key, _)| fields.position(key).is_none()) {
            return Err(place.child(Segment::Field(unknown_key)).error("is not in the schema"));
        }

        let mut loss = Loss::None;
        for (name, field) in &fields.entries {
            let place = place.child(Segment::Field(name));
            match (object.get(name), &field.default) {
                (Some(value), _) => {
                    let field_loss = self.value(field.type_id, value, &place)?;
                    loss = loss.max(field_loss);
                }
                // The loss of a default does not count, because the user has not given that value.
                (None, Some(default)) => {
                    let segment = Segment::Default(name);
                    let place = Place { segment, notation: Notation::Underlying, is_in_default: true, ..place };
                    self.value(field.type_id, default, &place)?;
                }
                (None, None) => return Err(place.error("is missing, and has no default")),
            }
        }
        Ok(loss)
    }

    /// Takes the named branch, or the first one that holds the value exactly, or else the one that comes closest.
    fn union(
        &mut self,
        id: TypeId,
        branches: &[TypeId],
        json: &'a Json<'a>,
        place: &Place<'_>,
    ) -> Result<Loss, SchemaError> {
        if let Some(cached_choice) = self.choices.get(&(id, std::ptr::from_ref(json))) {
            return self.branch(branches, cached_choice.clone()?, place);
        }

        match self.try_branches(branches, json, place)? {
            Trial::Written { choice, loss } => {
                self.cache_choice(id, json, Ok(choice));
                Ok(loss)
            }
            Trial::Closest(choice) => {
                self.cache_choice(id, json, Ok(choice));
                self.branch(branches, choice, place)
            }
            Trial::NoneFits(error) => {
                self.cache_choice(id, json, Err(&error));
                Err(error)
            }
        }
    }

    /// Writes the value with one branch after the other. Fails only if the encoder runs out of steps.
    fn try_branches(
        &mut self,
        branches: &[TypeId],
        json: &'a Json<'a>,
        place: &Place<'_>,
    ) -> Result<Trial<'a>, SchemaError> {
        let named_choice = self.named_choice(branches, json);
        let plain_choices =
            (0..branches.len()).map(|position| Choice { position, value: json, is_named: false, rival_position: None });
        let may_be_ambiguous =
            !place.is_in_default && branches.iter().filter(|id| self.has_own_meaning(**id)).nth(1).is_some();

        let start = self.out.len();
        let had_warning = self.warning.is_some();
        let had_ambiguity = self.ambiguity.is_some();
        let mut closest: Option<Fit<'a>> = None;
        let mut reasons = Vec::new();
        for choice in named_choice.into_iter().chain(plain_choices) {
            // The reason "is not a valid null" would only clutter the reasons of the other branches.
            let is_null_branch = matches!(self.types[branches[choice.position]].kind, Kind::Null);
            if is_null_branch && *choice.value != Json::Null && branches.len() > 1 {
                continue;
            }

            let may_have_rival = may_be_ambiguous && self.has_own_meaning(branches[choice.position]);
            match self.branch(branches, choice, place) {
                Ok(loss) if choice.is_named => return Ok(Trial::Written { choice, loss }),
                Ok(loss) => match &mut closest {
                    Some(earlier) if earlier.loss <= loss => {
                        let is_tie = earlier.loss == loss;
                        if is_tie && may_have_rival && self.has_own_meaning(branches[earlier.choice.position]) {
                            earlier.choice.rival_position.get_or_insert(choice.position);
                        }
                    }
                    _ if loss == Loss::None && !may_have_rival => return Ok(Trial::Written { choice, loss }),
                    _ => closest = Some(Fit { choice, loss }),
                },
                Err(error) if self.steps_left == 0 => return Err(error),
                Err(error) => {
                    if reasons.len() < MAX_REPORTED_BRANCHES {
                        reasons.push(error.to_string());
                    }
                }
            }

            // Undo the attempt.
            self.out.truncate(start);
            if !had_warning {
                self.warning = None;
            }
            if !had_ambiguity {
                self.ambiguity = None;
            }
        }

        reasons.dedup();
        Ok(match closest {
            Some(closest) => Trial::Closest(closest.choice),
            None if reasons.is_empty() => Trial::NoneFits(place.error("has a union without branches")),
            None => Trial::NoneFits(SchemaError::new(reasons.join(", and "))),
        })
    }

    /// Whether the branch says something that the value does not, as a record's name does. A number means the same as an int and as a long.
    fn has_own_meaning(&self, branch: TypeId) -> bool {
        matches!(self.types[branch].kind, Kind::Record(_) | Kind::Enum { .. } | Kind::Fixed(_) | Kind::Map(_))
    }

    /// Caches the choice for an array or object. Other values need no cache, because they cannot contain further unions.
    fn cache_choice(&mut self, union: TypeId, json: &'a Json<'a>, choice: Result<Choice<'a>, &SchemaError>) {
        if matches!(json, Json::Array(_) | Json::Object(_)) {
            self.choices.insert((union, std::ptr::from_ref(json)), choice.map_err(SchemaError::clone));
        }
    }

    /// The branch that `json` names, if it is an object whose only key is the label of a branch.
    fn named_choice(&self, branches: &[TypeId], json: &'a Json<'a>) -> Option<Choice<'a>> {
        let [(name, value)] = json.entries() else { return None };
        let position = branches.iter().position(|branch| self.types[*branch].label() == *name)?;
        Some(Choice { position, value, is_named: true, rival_position: None })
    }

    fn branch(&mut self, branches: &[TypeId], choice: Choice<'a>, place: &Place<'_>) -> Result<Loss, SchemaError> {
        if let Some(rival_position) = choice.rival_position
            && self.ambiguity.is_none()
        {
            let first = self.types[branches[choice.position]].label();
            let second = self.types[branches[rival_position]].label();
            let reason = format!("fits both {first} and {second}; name one, as in {{\"{second}\": ...}}");
            self.ambiguity = Some(place.error(reason));
        }

        put_signed(&mut self.out, choice.position as i64);
        self.value(branches[choice.position], choice.value, place)
    }
}
