package sekali

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"strings"
)

// Func is the work of an [Each] or [Latest] handler. Only its writes through tx happen once. It
// must neither commit nor roll back.
//
// If it returns an error or panics, the transaction is rolled back and Sekali retries the event.
// [Wait] and [Reject] have their own meaning, also when they are wrapped.
type Func func(ctx context.Context, tx *sql.Tx, event Event) error

// Handler is an [Each], a [Latest] or an [After].
type Handler interface {
	registration() registration
}

// Each runs once for every event, late ones too.
type Each struct {
	// Name is stored in receipts, and shown by Sekali.
	Name string

	// Source is the id of a source in sekali.toml.
	Source string

	// Types are event types, in which * matches any text.
	Types []string

	Func Func

	// Prepare takes the place of Func for a handler with slow work, such as a call to the
	// provider's API. It runs before the transaction, and returns the Func that stores its result.
	// If another event with the same Lock commits meanwhile, Prepare runs again.
	Prepare func(ctx context.Context, event Event) (Func, error)

	// When is optional. The handler skips an event for which it returns false.
	When func(ctx context.Context, event Event) (bool, error)

	// Lock is optional. Events with the same key run one after another. An empty key takes no lock.
	// Without Lock, the key is the event's customer, or else its entity, and Prepare runs once.
	Lock func(ctx context.Context, event Event) (key string, err error)
}

// Latest is skipped if its group has handled a newer event of the same entity. So it must write
// the whole state from any one event, and it may run more than once for that event.
//
// The fields without a comment are those of [Each].
type Latest struct {
	Name    string
	Source  string
	Types   []string
	Func    Func
	Prepare func(ctx context.Context, event Event) (Func, error)
	Lock    func(ctx context.Context, event Event) (key string, err error)

	// When is optional. An event for which it returns false leaves the order as it is, unlike one
	// for which Func returns early.
	When func(ctx context.Context, event Event) (bool, error)

	// Group is the name under which each entity's newest event is remembered. It may be empty if
	// the source has no other Latest handler, and is then "default".
	Group string

	// By is optional. Events with the same key are compared by time, even if they belong to
	// different entities.
	By func(ctx context.Context, event Event) (key string, err error)
}

// After runs after the commit, at least once. The fields are those of [Each].
type After struct {
	Name   string
	Source string
	Types  []string
	Func   func(ctx context.Context, event Event) error
	When   func(ctx context.Context, event Event) (bool, error)
}

type kind string

const (
	kindEach   kind = "each"
	kindLatest kind = "latest"
	kindAfter  kind = "after"

	defaultGroup = "default"
)

// registration is a handler of any kind. Latest has the fields of all of them.
type registration struct {
	Latest
	kind    kind
	pattern *regexp.Regexp
}

func (h Each) registration() registration {
	return registration{kind: kindEach, Latest: Latest{
		Name: h.Name, Source: h.Source, Types: h.Types, Func: h.Func, Prepare: h.Prepare, When: h.When, Lock: h.Lock,
	}}
}

func (h Latest) registration() registration {
	return registration{kind: kindLatest, Latest: h}
}

func (h After) registration() registration {
	fields := Latest{Name: h.Name, Source: h.Source, Types: h.Types, When: h.When}
	if h.Func != nil {
		fields.Func = func(ctx context.Context, _ *sql.Tx, event Event) error { return h.Func(ctx, event) }
	}
	return registration{kind: kindAfter, Latest: fields}
}

// register checks the handlers, alone and in pairs.
func register(handlers []Handler) ([]*registration, error) {
	var all []*registration
	for _, handler := range handlers {
		h := handler.registration()
		if h.Name == "" || h.Source == "" || len(h.Types) == 0 {
			return nil, fmt.Errorf("the handler %q needs a Name, a Source and Types", h.Name)
		}
		if (h.Func == nil) == (h.Prepare == nil) {
			return nil, fmt.Errorf("the handler %s needs either a Func or a Prepare that returns one", h.Name)
		}
		for _, other := range all {
			if err := checkPair(other, &h); err != nil {
				return nil, err
			}
		}

		patterns := make([]string, len(h.Types))
		for i, text := range h.Types {
			patterns[i] = strings.ReplaceAll(regexp.QuoteMeta(text), `\*`, ".*")
		}
		var err error
		if h.pattern, err = regexp.Compile("(?s)^(" + strings.Join(patterns, "|") + ")$"); err != nil {
			return nil, fmt.Errorf("the Types of %s: %w", h.Name, err)
		}
		all = append(all, &h)
	}
	return all, nil
}

// checkPair refuses two handlers of a source that could be mistaken for each other, or whose order
// would be unclear.
func checkPair(one, other *registration) error {
	switch {
	case one.Source != other.Source:
		return nil
	case one.Name == other.Name:
		return fmt.Errorf("two handlers of %s are named %s", one.Source, one.Name)
	case one.kind != kindLatest || other.kind != kindLatest:
		return nil
	case one.Group == "" || other.Group == "":
		return fmt.Errorf("%s and %s need a Group. Give them the same one if they write the same thing. "+
			"A handler that has run without one keeps its order with the Group %q", one.Name, other.Name, defaultGroup)
	case one.Group == other.Group && (one.By == nil) != (other.By == nil):
		return fmt.Errorf("%s and %s share a Group, so both need a By, or neither", one.Name, other.Name)
	}
	return nil
}

func (h *registration) matches(event Event) bool {
	return h.Source == event.Source && h.pattern.MatchString(event.Type)
}
