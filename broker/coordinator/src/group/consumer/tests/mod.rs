//! Scenarios and random schedules of consumer groups.

mod fixture;
mod scenario;
mod schedule;
mod zones;
