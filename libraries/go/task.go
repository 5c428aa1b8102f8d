package sekali

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"
)

const idDigits = 23

var toDigits = strings.NewReplacer("a", "0", "b", "1", "c", "2", "d", "3", "e", "4", "f", "5")

// Task is work that runs after an event's commit, at least once, such as an email. List it in
// [Config].Tasks, and call [Task.Schedule] in a handler.
type Task[T any] struct {
	// Name is stored with the task's pending calls.
	Name string

	// Func gets a copy of the argument that went through encoding/json. The event's Key identifies
	// this one call. If Func returns an error, Sekali retries the event, which runs only the calls
	// that have not finished.
	Func func(ctx context.Context, event Event, argument T) error
}

// AnyTask is a [Task] with any type of argument.
type AnyTask interface {
	describe() (name string, hasFunc bool)
	run(ctx context.Context, event Event, argument json.RawMessage) error
}

// Schedule stores a call of the task in the transaction of an [Each] or [Latest] handler. It needs
// the event that the handler's [Func] has got, and not that of its Prepare.
func (t Task[T]) Schedule(ctx context.Context, event Event, argument T) error {
	if event.scope == nil {
		return errors.New("only an Each or Latest handler can schedule a task, with the event that its Func has got")
	}
	return event.scope.schedule(ctx, t.Name, func() ([]byte, error) {
		text, err := json.Marshal(argument)
		if err != nil {
			return nil, err
		}
		value := reflect.Indirect(reflect.ValueOf(argument))
		if string(text) == "{}" && value.Kind() == reflect.Struct && !value.IsZero() {
			return nil, errors.New("it has no exported field")
		}
		// A call that cannot run would fail only after the commit, and then on every retry.
		return text, json.Unmarshal(text, new(T))
	})
}

func (t Task[T]) describe() (string, bool) { return t.Name, t.Func != nil }

func (t Task[T]) run(ctx context.Context, event Event, text json.RawMessage) error {
	var argument T
	if err := json.Unmarshal(text, &argument); err != nil {
		return fmt.Errorf("its stored argument cannot be read: %w", err)
	}
	return t.Func(ctx, event, argument)
}

func registerTasks(tasks []AnyTask) (map[string]AnyTask, error) {
	byName := map[string]AnyTask{}
	for _, task := range tasks {
		name, hasFunc := task.describe()
		if name == "" || !hasFunc {
			return nil, fmt.Errorf("the task %q needs a Name and a Func", name)
		}
		if byName[name] != nil {
			return nil, fmt.Errorf("two tasks are named %s", name)
		}
		byName[name] = task
	}
	return byName, nil
}

// Call is a call of a task that has not run yet.
type Call struct {
	ID      string
	Task    string
	Source  string
	EventID string
	Since   time.Time

	arguments []json.RawMessage
	number    int
}

// storedCall is the form of a call in sekali_receipts.
type storedCall struct {
	Task      string            `json:"task"`
	Arguments []json.RawMessage `json:"arguments"`
	Number    int               `json:"number"`
	Source    string            `json:"source"`
	Event     string            `json:"event"`
}

// scope is one run of one Each or Latest handler, which may have started goroutines.
type scope struct {
	attempt  *attempt
	handler  string
	isLatest bool

	mutex    sync.Mutex
	counts   map[string]int // the calls so far, by task
	isClosed bool
	err      error
}

func (s *scope) schedule(ctx context.Context, task string, encode func() ([]byte, error)) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.isClosed {
		return fmt.Errorf("the task %s cannot be scheduled after its handler has returned", task)
	}
	// An import must not send an email for each object that the provider has.
	if s.attempt.head.Action == actionImport {
		return nil
	}

	err := s.addCall(ctx, task, encode)
	if s.err == nil {
		s.err = err
	}
	return err
}

func (s *scope) addCall(ctx context.Context, task string, encode func() ([]byte, error)) error {
	a := s.attempt
	if a.tasks[task] == nil {
		return fmt.Errorf("the task %s is not in Config.Tasks", task)
	}
	argument, err := encode()
	if err != nil {
		return fmt.Errorf("the argument of the task %s cannot be stored as JSON: %w", task, err)
	}

	suffix := toDigits.Replace(digest(s.handler, task, strconv.Itoa(s.counts[task]))[:idDigits])
	call := storedCall{
		Task: task, Arguments: []json.RawMessage{argument}, Number: a.calls, Source: a.event.Source, Event: a.event.ID,
	}
	s.counts[task]++
	a.calls++
	return a.store.addCall(ctx, callPrefix(a.baseKey())+suffix, call)
}

func (s *scope) isOpen() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return !s.isClosed
}

// close returns the error of the first call that could not be stored. That fails the event even if
// the handler has ignored it, since the event would otherwise commit without a part of its work.
func (s *scope) close() error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.isClosed = true
	return s.err
}

func callPrefix(baseKey string) string { return fmt.Sprintf("%.40st", baseKey) }

// callsOfEvent returns the pending calls of one event, in the order in which they were made.
func callsOfEvent(ctx context.Context, s *store, baseKey string) ([]Call, error) {
	prefix := callPrefix(baseKey)
	calls, err := s.readCallsBetween(ctx, prefix+strings.Repeat("0", idDigits), prefix+strings.Repeat("9", idDigits))
	sort.SliceStable(calls, func(i, j int) bool { return calls[i].number < calls[j].number })
	return calls, err
}
