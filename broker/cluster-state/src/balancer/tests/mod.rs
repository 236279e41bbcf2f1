mod plans;
mod scenarios;
mod simulated;
