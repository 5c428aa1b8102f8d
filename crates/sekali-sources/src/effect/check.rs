//! Finds effects that are valid, but that cannot do what their author meant. It needs no event.
//!
//! | module | finds |
//! | --- | --- |
//! | [`needs`] | effects that would wait for ever |
//! | [`readable`] | paths that can never have a value |
//! | [`spelling`] | types, paths and states that the provider does not have |
//! | [`risks`] | wrong rows, from the effects alone |
//! | [`source_risks`], [`object_risks`] | wrong rows, from what the preset knows about the events |
//! | [`table_risks`] | wrong rows, from the table's indexes and values |
//! | [`tenant`] | rows that are chosen without the event's tenant |
//! | [`privacy`] | columns and ids that may hold a private value |
//! | [`remedy`] | the change that makes an effect independent of the order of arrival |

pub(crate) mod needs;
pub(crate) mod object_risks;
pub(crate) mod privacy;
pub(crate) mod readable;
pub(crate) mod remedy;
pub(crate) mod risks;
pub(crate) mod source_risks;
pub(crate) mod spelling;
pub(crate) mod table_risks;
pub(crate) mod tenant;
