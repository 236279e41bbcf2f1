//! Names for the flags that tests pass.

pub const AT_LEAST_ONE_BATCH: bool = true;
pub const WITHIN_MAX_BYTES: bool = false;

pub const COMMIT: bool = true;
pub const ABORT: bool = false;

pub const CREATE_TIME: bool = false;
pub const LOG_APPEND_TIME: bool = true;

pub const COMPACTED: bool = true;
pub const NOT_COMPACTED: bool = false;
