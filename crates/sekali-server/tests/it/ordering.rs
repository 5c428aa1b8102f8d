//! An entity ends in its newest state, in whichever order its events arrive.

mod deletes;
mod same_second;
mod states;
mod times;
mod versions;
