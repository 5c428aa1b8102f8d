package sekali

import (
	"encoding/json"
	"net/http"
	"time"
)

// Wait is an error that rolls back. Sekali sends the event again soon, without using up an attempt.
type Wait string

func (w Wait) Error() string { return string(w) }

// Reject is an error that rolls back, and makes the event a dead letter.
type Reject string

func (r Reject) Error() string { return string(r) }

// Event is a webhook whose signature Sekali has verified.
type Event struct {
	Source string
	Tenant string
	ID     string
	Type   string

	// EntityType and Entity name the thing that the event is about. They are empty if it has none.
	EntityType string
	Entity     string

	// Version and Time are what the provider gave the event. Otherwise they are nil and zero.
	Version *int64
	Time    time.Time

	ReceivedAt time.Time

	// Attempt starts at 1.
	Attempt int

	// Waited is the time since a handler first returned [Wait] for this event, or 0.
	Waited time.Duration

	// Key is an idempotency key for other systems. It is the same on every retry. Each call of a
	// task has its own.
	Key string

	// Header has the headers of the provider's request that Sekali has stored.
	Header http.Header

	// Payload is the body if that is JSON, a form's fields as JSON, and otherwise nil.
	Payload json.RawMessage

	// Body is the request's body, as the provider has sent it.
	Body []byte

	// scope is nil unless an Each or Latest handler has got this value.
	scope *scope
}

func newEvent(h *head, body []byte) Event {
	payload := h.Document
	if payload == nil && json.Valid(body) {
		payload = body
	}
	header := make(http.Header, len(h.Headers))
	for name, value := range h.Headers {
		header.Set(name, value)
	}

	return Event{
		Source:     h.Source,
		Tenant:     h.Tenant,
		ID:         h.ID,
		Type:       h.Type,
		EntityType: h.EntityType,
		Entity:     h.Entity,
		Version:    h.Version,
		Time:       h.Time,
		ReceivedAt: h.ReceivedAt,
		Attempt:    h.Attempt,
		Waited:     time.Duration(h.WaitedMS) * time.Millisecond,
		Key:        h.Key,
		Header:     header,
		Payload:    payload,
		Body:       body,
	}
}
