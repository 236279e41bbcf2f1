//! Estimates the work of translating a parsed pattern, which the library neither limits nor can interrupt.
//!
//! Only character classes cost more than their text. To ignore case, the library visits each code point of a class, again for each
//! pair of brackets around it. And it sorts all ranges of a class whenever it adds a nested or a named class.

use std::convert::Infallible;

use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, Flag, Flags, Visitor};

const ALL_CODE_POINTS: usize = char::MAX as usize + 1;
const FOLDED_CODE_POINTS_PER_STEP: usize = 4;
const SORTED_RANGES_PER_STEP: usize = 4;
/// Named classes are those such as `\w` or `\p{Letter}`.
const MAX_NAMED_CLASS_RANGES: usize = 1_000;
/// The slowest property, `\p{Age=…}`, merges a table for each version of Unicode.
const PROPERTY_LOOKUP_STEPS: usize = 10_000;

/// The steps for translating a pattern in the library's own syntax. An invalid one is not translated, and takes none.
pub fn translation_steps_of_text(pattern: &str) -> usize {
    ast::parse::Parser::new().parse(pattern).map_or(0, |parsed| translation_steps(&parsed))
}

pub(super) fn translation_steps(pattern: &Ast) -> usize {
    let Ok(steps) = ast::visit(pattern, Estimate::default());
    steps
}

#[derive(Default)]
struct Estimate {
    steps: usize,
    /// Stays set to the end of the pattern, even where the flag ends earlier.
    ignores_case: bool,
    max_class_code_points: usize,
    max_class_ranges: usize,
}

impl Estimate {
    fn note_flags(&mut self, flags: &Flags) {
        if flags.flag_state(Flag::CaseInsensitive) == Some(true) {
            self.ignores_case = true;
        }
    }

    fn add_range(&mut self, code_points: usize) {
        self.max_class_code_points = ALL_CODE_POINTS.min(self.max_class_code_points + code_points);
        self.max_class_ranges += 1;
    }

    fn add_named_class(&mut self) {
        self.max_class_code_points = ALL_CODE_POINTS;
        self.max_class_ranges += MAX_NAMED_CLASS_RANGES;
        self.charge_sorting();
    }

    fn add_property(&mut self) {
        self.steps += PROPERTY_LOOKUP_STEPS;
        self.add_named_class();
        self.charge_folding();
    }

    fn charge_sorting(&mut self) {
        self.steps += self.max_class_ranges / SORTED_RANGES_PER_STEP;
    }

    fn charge_folding(&mut self) {
        if self.ignores_case {
            self.steps += self.max_class_code_points / FOLDED_CODE_POINTS_PER_STEP;
        }
        self.charge_sorting();
    }
}

impl Visitor for Estimate {
    type Output = usize;
    type Err = Infallible;

    fn finish(self) -> Result<usize, Infallible> {
        Ok(self.steps)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        // The items of a class are not nodes, so every node begins outside of a class.
        self.max_class_code_points = 0;
        self.max_class_ranges = 0;

        match node {
            Ast::Flags(set) => self.note_flags(&set.flags),
            Ast::Group(group) => {
                if let Some(flags) = group.flags() {
                    self.note_flags(flags);
                }
            }
            Ast::ClassPerl(_) => self.add_named_class(),
            Ast::ClassUnicode(_) => self.add_property(),
            _ => {}
        }
        Ok(())
    }

    fn visit_post(&mut self, node: &Ast) -> Result<(), Infallible> {
        if matches!(node, Ast::ClassBracketed(_)) {
            self.charge_folding();
        }
        Ok(())
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        match item {
            ClassSetItem::Empty(_) | ClassSetItem::Union(_) => {}
            ClassSetItem::Literal(_) => self.add_range(1),
            ClassSetItem::Range(range) => self.add_range((range.end.c as usize).abs_diff(range.start.c as usize) + 1),
            ClassSetItem::Ascii(class) => {
                self.add_range(if class.negated { ALL_CODE_POINTS } else { 128 });
                self.charge_sorting();
            }
            ClassSetItem::Perl(_) => self.add_named_class(),
            ClassSetItem::Unicode(_) => self.add_property(),
            ClassSetItem::Bracketed(class) => {
                self.charge_folding();
                if class.negated {
                    self.add_range(ALL_CODE_POINTS);
                }
            }
        }
        Ok(())
    }

    fn visit_class_set_binary_op_post(&mut self, _: &ClassSetBinaryOp) -> Result<(), Infallible> {
        // Both operands are folded.
        self.charge_folding();
        self.charge_folding();
        Ok(())
    }
}
