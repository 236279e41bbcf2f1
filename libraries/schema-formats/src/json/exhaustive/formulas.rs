//! Formulas of propositional logic, and the search for truth values that satisfy one.
//!
//! Formulas are stored as a circuit. Each *gate* is an *atom* (a numbered variable) or the AND of its inputs. `a OR b` is stored as
//! `NOT (NOT a AND NOT b)`.
//!
//! The search is the DPLL algorithm: it derives all values that are forced (*propagation*), guesses one more, and backtracks at a
//! contradiction. Its `values` have one entry for each gate, which is `None` while the gate is undecided.

use std::ops::Not;

use indexmap::IndexSet;

use crate::{Budget, SchemaError};

/// The fixed work for a round of propagation.
const ROUND_STEPS: usize = 2;
/// A round costs one more step for this many gates and inputs.
const SIZE_PER_STEP: usize = 4;
/// The first gate is an AND without inputs, which is always true.
const CONSTANT_GATE: usize = 0;

/// A gate or its negation. Equal formulas are the same term.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Term {
    gate: usize,
    is_negated: bool,
}

impl Term {
    pub(super) const TRUE: Self = Self { gate: CONSTANT_GATE, is_negated: false };
    pub(super) const FALSE: Self = Self { gate: CONSTANT_GATE, is_negated: true };

    pub(super) fn constant(value: bool) -> Self {
        if value { Self::TRUE } else { Self::FALSE }
    }

    /// The truth value of this term. `None` while its gate is undecided.
    fn value(self, values: &[Option<bool>]) -> Option<bool> {
        let gate_value = values[self.gate]?;
        Some(if self.is_negated { !gate_value } else { gate_value })
    }

    /// Decides the gate so that this term has the value.
    fn set(self, values: &mut [Option<bool>], value: bool) {
        values[self.gate] = Some(if self.is_negated { !value } else { value });
    }
}

impl Not for Term {
    type Output = Self;

    fn not(self) -> Self {
        Self { is_negated: !self.is_negated, ..self }
    }
}

#[derive(PartialEq, Eq, Hash)]
enum Gate {
    Atom(usize),
    /// The AND of its inputs, which are earlier gates.
    All(Vec<Term>),
}

pub(super) struct AtomValue {
    pub(super) atom: usize,
    pub(super) is_true: bool,
}

/// The caller's answer to the values that the search proposes.
#[derive(PartialEq, Eq)]
pub(super) enum Verdict {
    /// The search continues from these values, or ends if they are complete.
    Accept,
    /// The search backtracks.
    Reject,
}

#[derive(PartialEq, Eq)]
enum Propagation {
    Consistent,
    Contradiction,
}

pub(super) struct Formulas {
    gates: IndexSet<Gate>,
    /// The number of gates and of their inputs.
    size: usize,
}

impl Formulas {
    pub(super) fn new() -> Self {
        Self { gates: IndexSet::from([Gate::All(Vec::new())]), size: 1 }
    }

    /// Returns the term of a gate, and adds the gate unless an equal one exists.
    fn add(&mut self, gate: Gate) -> Term {
        let input_count = match &gate {
            Gate::Atom(_) => 0,
            Gate::All(inputs) => inputs.len(),
        };
        let (gate, is_new) = self.gates.insert_full(gate);
        if is_new {
            self.size += 1 + input_count;
        }
        Term { gate, is_negated: false }
    }

    pub(super) fn atom(&mut self, number: usize) -> Term {
        self.add(Gate::Atom(number))
    }

    pub(super) fn all(&mut self, terms: impl IntoIterator<Item = Term>) -> Term {
        let mut inputs: Vec<_> = terms.into_iter().filter(|term| *term != Term::TRUE).collect();
        if inputs.contains(&Term::FALSE) {
            return Term::FALSE;
        }

        // With sorted inputs, equal formulas share a gate. Without any inputs, that is the gate of `TRUE`.
        inputs.sort_unstable();
        inputs.dedup();
        match inputs[..] {
            [only] => only,
            _ => self.add(Gate::All(inputs)),
        }
    }

    /// The OR of the terms, by De Morgan's law.
    pub(super) fn any(&mut self, terms: impl IntoIterator<Item = Term>) -> Term {
        !self.all(terms.into_iter().map(Term::not))
    }

    /// Whether some values of the atoms make `goal` true and are accepted by `judge`.
    ///
    /// `judge` gets the atoms that are decided so far: before each guess, and when they are complete.
    pub(super) fn is_satisfiable(
        &self,
        goal: Term,
        budget: &Budget,
        mut judge: impl FnMut(&[AtomValue]) -> Result<Verdict, SchemaError>,
    ) -> Result<bool, SchemaError> {
        let mut initial_values = vec![None; self.gates.len()];
        goal.set(&mut initial_values, true);

        // A stack with the values of each guess that is still to be tried. The search backtracks by popping the next entry.
        let mut pending = vec![initial_values];
        while let Some(mut values) = pending.pop() {
            let propagation = self.propagate(&mut values, budget)?;
            if propagation == Propagation::Contradiction {
                continue;
            }

            let verdict = judge(&self.decided_atoms(&values))?;
            if verdict == Verdict::Reject {
                continue;
            }

            let Some(input) = self.undecided(&values) else { return Ok(true) };
            // `false` is pushed last, and so is tried first: one false input is all that its AND gate needs.
            for value in [true, false] {
                input.set(&mut values, value);
                pending.push(values.clone());
            }
        }
        Ok(false)
    }

    fn decided_atoms(&self, values: &[Option<bool>]) -> Vec<AtomValue> {
        let mut atoms = Vec::new();
        for (gate, value) in self.gates.iter().zip(values) {
            if let Gate::Atom(atom) = *gate
                && let Some(is_true) = *value
            {
                atoms.push(AtomValue { atom, is_true });
            }
        }
        atoms
    }

    /// The next term to guess: an undecided input of the last AND gate that has to be false but has no false input yet.
    /// `None` if there is no such gate, which means that the values are complete.
    fn undecided(&self, values: &[Option<bool>]) -> Option<Term> {
        for (gate, value) in self.gates.iter().zip(values).rev() {
            let Gate::All(inputs) = gate else { continue };
            let has_false_input = || inputs.iter().any(|input| input.value(values) == Some(false));
            let needs_false_input = *value == Some(false) && !has_false_input();
            if needs_false_input && let Some(input) = inputs.iter().rfind(|input| input.value(values).is_none()) {
                return Some(*input);
            }
        }
        None
    }

    /// Sets the values that follow from the others, until no more follow.
    fn propagate(&self, values: &mut [Option<bool>], budget: &Budget) -> Result<Propagation, SchemaError> {
        loop {
            budget.spend(self.steps_per_round())?;
            let decided_before = decided_count(values);

            // Inputs are stored before their gates, so a sweep in each direction carries values both ways.
            let towards_inputs = (0..self.gates.len()).rev();
            let towards_outputs = 0..self.gates.len();
            for index in towards_inputs.chain(towards_outputs) {
                let propagation = self.propagate_gate(index, values);
                if propagation == Propagation::Contradiction {
                    return Ok(Propagation::Contradiction);
                }
            }

            if decided_count(values) == decided_before {
                return Ok(Propagation::Consistent);
            }
        }
    }

    fn steps_per_round(&self) -> usize {
        ROUND_STEPS + self.size / SIZE_PER_STEP
    }

    /// Derives a gate's value from its inputs, or the inputs from its value.
    fn propagate_gate(&self, index: usize, values: &mut [Option<bool>]) -> Propagation {
        let Gate::All(inputs) = &self.gates[index] else { return Propagation::Consistent };
        match (InputState::of(inputs, values), values[index]) {
            (InputState::AllTrue, Some(false)) | (InputState::AnyFalse, Some(true)) => {
                return Propagation::Contradiction;
            }
            (InputState::AllTrue, _) => values[index] = Some(true),
            (InputState::AnyFalse, _) => values[index] = Some(false),

            // A true AND needs all its inputs to be true.
            (InputState::OneUndecided(_) | InputState::SeveralUndecided, Some(true)) => {
                for input in inputs {
                    input.set(values, true);
                }
            }
            // All other inputs are true, so only this one can make the gate false.
            (InputState::OneUndecided(input), Some(false)) => input.set(values, false),
            (InputState::OneUndecided(_) | InputState::SeveralUndecided, _) => {}
        }
        Propagation::Consistent
    }
}

fn decided_count(values: &[Option<bool>]) -> usize {
    values.iter().filter(|value| value.is_some()).count()
}

enum InputState {
    AllTrue,
    AnyFalse,
    /// This input is undecided, and all others are true.
    OneUndecided(Term),
    /// Several inputs are undecided, and all others are true.
    SeveralUndecided,
}

impl InputState {
    fn of(inputs: &[Term], values: &[Option<bool>]) -> Self {
        let mut state = Self::AllTrue;
        for input in inputs {
            match input.value(values) {
                Some(true) => {}
                Some(false) => return Self::AnyFalse,
                None if matches!(state, Self::AllTrue) => state = Self::OneUndecided(*input),
                None => state = Self::SeveralUndecided,
            }
        }
        state
    }
}
