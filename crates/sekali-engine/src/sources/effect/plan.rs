//! Plans: effects with the values that they read from one event.

use std::sync::Arc;

use super::message::PlannedMessage;
use super::row::PlannedRow;
use super::statements::PlannedStatements;
use super::transition::PlannedTransition;
use crate::sources::handler::Run;

/// An effect with its values, ready to run. It holds its own action, so it cannot be run with another effect's.
#[derive(Clone, Debug)]
pub(crate) enum Plan {
    Row(PlannedRow),
    Statements(PlannedStatements),
    Transition(PlannedTransition),
    Message(PlannedMessage),
    /// The handler reads the payload itself.
    Handler(Arc<dyn Run>),
}

impl Plan {
    /// Returns the row that it upserts or deletes.
    pub(crate) fn row(&self) -> Option<&PlannedRow> {
        match self {
            Self::Row(row) => Some(row),
            Self::Statements(_) | Self::Transition(_) | Self::Message(_) | Self::Handler(_) => None,
        }
    }

    /// Returns the transition that it requests.
    pub(crate) fn transition(&self) -> Option<&PlannedTransition> {
        match self {
            Self::Transition(transition) => Some(transition),
            Self::Row(_) | Self::Statements(_) | Self::Message(_) | Self::Handler(_) => None,
        }
    }

    /// Returns the message that it queues.
    pub(crate) fn message(&self) -> Option<&PlannedMessage> {
        match self {
            Self::Message(message) => Some(message),
            Self::Row(_) | Self::Statements(_) | Self::Transition(_) | Self::Handler(_) => None,
        }
    }

    /// Returns the text of a problem that does not fail the event. It may quote the payload.
    pub(crate) fn problem_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Message(message) => message.problem.as_mut(),
            Self::Row(_) | Self::Statements(_) | Self::Transition(_) | Self::Handler(_) => None,
        }
    }
}
