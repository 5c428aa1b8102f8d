//! An entity ends in its newest state, in whichever order its events arrive.

mod deletes;
mod same_second;
mod times;
mod versions;
