//! What all of Keelson's connections have in common, whatever is spoken over them.

pub mod drained;
pub mod frames;
pub mod idle;
pub mod paced;
pub mod proxy;
pub mod tcp;
pub mod tls;
pub mod whole;
