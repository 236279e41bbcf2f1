mod assignor;
mod fixture;
mod scenario;
mod topics;
