package sekali

import (
	"encoding/json"
	"fmt"
)

const (
	stateType  = "sekali.customer"
	maxChanges = 50

	// JSON needs at most six bytes for a character, so the longest list fits into a response.
	maxChangeLength = 200
)

// response is the form in which a receipt and an answer hold the changes.
type response struct {
	Status      int    `json:"status"`
	ContentType string `json:"content_type"`
	Body        []byte `json:"body"`
}

// ReportChanges says what a [Latest] handler of "sekali.customer" has changed, such as
// "plan: free -> pro". Sekali shows that, and [Receiver.Refresh] returns it. Call it without
// arguments to say that nothing has changed. For other events and handlers, it does nothing.
func (e Event) ReportChanges(changes ...string) {
	s := e.scope
	if s == nil {
		return
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if a := s.attempt; !s.isClosed && s.isLatest && a.head.isState() {
		if a.changes == nil {
			a.changes = []string{}
		}
		a.changes = append(a.changes, changes...)
	}
}

// isState returns whether the event is a customer's state. A forward's type is chosen by the
// provider.
func (h *head) isState() bool { return h.Type == stateType && h.Destination != "forward" }

// cutChanges returns a list that fits into a response, because a report must not fail the event.
func cutChanges(all []string) []string {
	if all == nil {
		return nil
	}
	changes := []string{}
	for i, change := range all {
		if i == maxChanges-1 && len(all) > maxChanges {
			return append(changes, fmt.Sprintf("and %d more", len(all)-i))
		}
		changes = append(changes, fmt.Sprintf("%.*s", maxChangeLength, change))
	}
	return changes
}

// writeChanges returns the response for the changes, or nil if no handler has reported any list.
func writeChanges(changes []string) json.RawMessage {
	if changes == nil {
		return nil
	}
	// Neither value has a type that can fail.
	body, _ := json.Marshal(changes)
	text, _ := json.Marshal(response{Status: 200, ContentType: "application/json", Body: body})
	return text
}

// readChanges returns nil for any other response, such as one that another library has stored for a
// forward.
func readChanges(text json.RawMessage) (changes []string) {
	var stored response
	if json.Unmarshal(text, &stored) != nil || json.Unmarshal(stored.Body, &changes) != nil {
		return nil
	}
	return changes
}
