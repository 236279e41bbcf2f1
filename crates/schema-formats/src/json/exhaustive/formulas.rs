//! Formulas of propositional logic, and the search for truth values that satisfy one.
//!
//! Formulas are stored as a circuit. Each *gate* is an *atom* (a numbered variable) or the AND of its inputs. The search is DPLL:
//! it derives all values that are forced, guesses one more, and backtracks at a contradiction. Its `values` have one entry for
//! each gate, which is `None` while the gate is undecided.

use std::ops::Not;

use indexmap::IndexSet;

use crate::{Budget, SchemaError};

/// A round of propagation costs one step for this many gates and inputs.
const SIZE_PER_STEP: usize = 4;

/// A gate or its negation. Equal formulas are the same term.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Term {
    gate: usize,
    is_negated: bool,
}

impl Term {
    pub(super) const TRUE: Self = Self { gate: 0, is_negated: false };
    pub(super) const FALSE: Self = Self { gate: 0, is_negated: true };

    pub(super) fn constant(value: bool) -> Self {
        if value { Self::TRUE } else { Self::FALSE }
    }

    fn value(self, values: &[Option<bool>]) -> Option<bool> {
        values[self.gate].map(|value| value != self.is_negated)
    }

    fn set(self, values: &mut [Option<bool>], value: bool) {
        values[self.gate] = Some(value != self.is_negated);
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
    /// Its inputs are earlier gates.
    All(Vec<Term>),
}

pub(super) struct Formulas {
    gates: IndexSet<Gate>,
    /// The number of gates and of their inputs.
    size: usize,
}

impl Formulas {
    pub(super) fn new() -> Self {
        // Gate 0 has no inputs, so it is always true.
        Self { gates: IndexSet::from([Gate::All(Vec::new())]), size: 1 }
    }

    fn add(&mut self, gate: Gate, inputs: usize) -> Term {
        let (gate, is_new) = self.gates.insert_full(gate);
        if is_new {
            self.size += 1 + inputs;
        }
        Term { gate, is_negated: false }
    }

    pub(super) fn atom(&mut self, number: usize) -> Term {
        self.add(Gate::Atom(number), 0)
    }

    pub(super) fn all(&mut self, terms: impl IntoIterator<Item = Term>) -> Term {
        let mut inputs: Vec<_> = terms.into_iter().filter(|term| *term != Term::TRUE).collect();
        inputs.sort_unstable();
        inputs.dedup();
        match inputs[..] {
            // A constant is sorted to the front.
            [Term::FALSE, ..] => Term::FALSE,
            [only] => only,
            _ => {
                let count = inputs.len();
                self.add(Gate::All(inputs), count)
            }
        }
    }

    pub(super) fn any(&mut self, terms: impl IntoIterator<Item = Term>) -> Term {
        !self.all(terms.into_iter().map(Term::not))
    }

    /// Whether some values of the atoms make `goal` true and are accepted by `is_consistent`.
    ///
    /// `is_consistent` gets the number and value of each atom that is decided so far, and whether these already make `goal` true.
    pub(super) fn is_satisfiable(
        &self,
        goal: Term,
        budget: &Budget,
        mut is_consistent: impl FnMut(&[(usize, bool)], bool) -> Result<bool, SchemaError>,
    ) -> Result<bool, SchemaError> {
        let mut pending = vec![vec![None; self.gates.len()]];
        goal.set(&mut pending[0], true);

        while let Some(mut values) = pending.pop() {
            let has_contradiction = !self.propagate(&mut values, budget)?;
            if has_contradiction {
                continue;
            }

            let atoms = self.gates.iter().zip(&values).filter_map(|(gate, value)| match gate {
                Gate::Atom(number) => value.map(|value| (*number, value)),
                Gate::All(_) => None,
            });
            let undecided = self.undecided(&values);
            if !is_consistent(&atoms.collect::<Vec<_>>(), undecided.is_none())? {
                continue;
            }

            let Some(input) = undecided else { return Ok(true) };
            for value in [true, false] {
                input.set(&mut values, value);
                pending.push(values.clone());
            }
        }
        Ok(false)
    }

    /// The next term to guess: an undecided input of the last AND gate that has to be false but has no false input yet.
    fn undecided(&self, values: &[Option<bool>]) -> Option<Term> {
        self.gates.iter().zip(values).rev().find_map(|(gate, value)| match gate {
            Gate::All(inputs) if *value == Some(false) && inputs.iter().all(|one| one.value(values) != Some(false)) => {
                inputs.iter().rfind(|input| input.value(values).is_none()).copied()
            }
            _ => None,
        })
    }

    /// Sets the values that follow from the others. False if they contradict each other.
    fn propagate(&self, values: &mut [Option<bool>], budget: &Budget) -> Result<bool, SchemaError> {
        loop {
            budget.spend(2 + self.size / SIZE_PER_STEP)?;
            let decided_before = values.iter().flatten().count();

            // One pass goes from the outputs to the inputs, and one goes back.
            for index in (0..self.gates.len()).rev().chain(0..self.gates.len()) {
                let has_contradiction = !self.propagate_gate(index, values);
                if has_contradiction {
                    return Ok(false);
                }
            }

            if values.iter().flatten().count() == decided_before {
                return Ok(true);
            }
        }
    }

    /// Derives a gate's value from its inputs, or the inputs from its value. Returns false for a contradiction.
    fn propagate_gate(&self, index: usize, values: &mut [Option<bool>]) -> bool {
        let Gate::All(inputs) = &self.gates[index] else { return true };
        let mut has_false = false;
        let mut open = 0;
        let mut last_open = Term::TRUE;
        for input in inputs {
            match input.value(values) {
                Some(value) => has_false |= !value,
                None => {
                    open += 1;
                    last_open = *input;
                }
            }
        }

        let inputs_decide = has_false || open == 0;
        if inputs_decide {
            let output = !has_false;
            if values[index].is_some_and(|known| known != output) {
                return false;
            }
            values[index] = Some(output);
        } else if values[index] == Some(true) {
            for input in inputs {
                input.set(values, true);
            }
        } else if values[index] == Some(false) && open == 1 {
            // All other inputs are true, so only this one can make the gate false.
            last_open.set(values, false);
        }
        true
    }
}
