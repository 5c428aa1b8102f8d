package sekali

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sort"
)

// Outcome says what the handlers did with an event. The lists have their names.
type Outcome struct {
	// Ran has the handlers whose work is committed.
	Ran []string `json:"ran,omitempty"`

	// Late has the Latest handlers that were skipped because the event was late.
	Late []string `json:"late,omitempty"`

	// Skipped has the handlers whose When returned false.
	Skipped []string `json:"skipped,omitempty"`

	// Missed has the handlers that were added after the event had been handled.
	Missed []string `json:"missed,omitempty"`

	// Tasks has the task of each call that has run this time.
	Tasks []string `json:"tasks,omitempty"`

	// Duplicate is true if the event had been handled before.
	Duplicate bool `json:"duplicate,omitempty"`

	// Changes has what the handlers have passed to [Event.ReportChanges]. It is nil if none has
	// called that.
	Changes []string `json:"-"`
}

type result string

const (
	resultDone        result = "done"
	resultWait        result = "wait"
	resultReject      result = "reject"
	resultFailed      result = "failed"
	resultUnavailable result = "unavailable"
	resultRefused     result = "refused"
)

type answer struct {
	Protocol int    `json:"sekali"`
	Key      string `json:"key,omitempty"`
	Result   result `json:"result"`
	Outcome
	Response json.RawMessage `json:"response,omitempty"`
	Error    *problem        `json:"error,omitempty"`
	Sources  []string        `json:"sources,omitempty"`
	Types    []string        `json:"types,omitempty"`
	Withheld []string        `json:"withheld,omitempty"`

	// An empty list differs from none in these two.
	Pending  *[]string  `json:"pending,omitempty"`
	Handlers *[]listing `json:"handlers,omitempty"`
}

type problem struct {
	Handler string `json:"handler,omitempty"`
	Message string `json:"message"`
	Place   string `json:"place,omitempty"`
}

type listing struct {
	Name   string   `json:"name"`
	Kind   kind     `json:"kind"`
	Source string   `json:"source"`
	Types  []string `json:"types"`
}

func refuse(w http.ResponseWriter, err error) {
	reply := answer{Result: resultRefused, Error: &problem{Message: err.Error()}}
	reply.write(w, http.StatusUnauthorized)
}

func (a answer) write(w http.ResponseWriter, status int) {
	a.Protocol = protocol
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(a) // if the answer is lost, Sekali asks again
}

// answer describes the run, which has ended with err.
func (r *run) answer(err error) answer {
	reply := answer{Key: r.head.Key, Result: r.resultOf(err), Outcome: r.outcome}
	if r.head.WantsHandlers {
		all := make([]listing, len(r.handlers))
		for i, h := range r.handlers {
			all[i] = listing{Name: h.Name, Kind: h.kind, Source: h.Source, Types: h.Types}
		}
		reply.Handlers = &all
	}
	if err != nil {
		reply.Outcome = Outcome{Ran: r.outcome.Ran, Skipped: r.outcome.Skipped, Tasks: r.outcome.Tasks}
		reply.Error = describe(err, r.running)
		return reply
	}

	reply.Response = writeChanges(r.outcome.Changes)
	reply.Sources, reply.Types = r.hints()
	switch r.head.Action {
	case actionInspect, actionOnly:
		tasks := make([]string, len(r.pending))
		for i, call := range r.pending {
			tasks[i] = call.Task
		}
		reply.Pending = &tasks
	case actionLatest:
		for _, h := range r.handlers {
			if h.kind != kindLatest && h.matches(r.event) {
				reply.Withheld = append(reply.Withheld, h.Name)
			}
		}
	}
	return reply
}

func describe(err error, handler string) *problem {
	message := err.Error()
	var panicked panicError
	if errors.As(err, &panicked) {
		message = panicked.message
	}
	return &problem{Handler: handler, Message: fmt.Sprintf("%.1000s", message), Place: panicked.place}
}

func (r *run) resultOf(err error) result {
	switch {
	case err == nil:
		return resultDone
	case errors.As(err, new(Wait)):
		return resultWait
	case errors.As(err, new(Reject)):
		return resultReject
	case r.running != "" || r.hasReachedTables || isContention(err):
		// The other result may pause the destination, so one busy row must not cause it.
		return resultFailed
	}
	return resultUnavailable
}

// hints returns what Sekali needs to point out a mistyped source or type.
func (r *run) hints() (sources, types []string) {
	for _, h := range r.handlers {
		if h.Source == r.event.Source {
			types = append(types, h.Types...)
		} else if !contains(sources, h.Source) {
			sources = append(sources, h.Source)
		}
	}

	switch {
	case len(types) == 0:
		sort.Strings(sources)
		return sources, nil
	case len(r.outcome.Ran) == 0:
		return nil, types
	}
	return nil, nil
}
