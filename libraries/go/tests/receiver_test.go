package tests

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	_ "github.com/mattn/go-sqlite3"

	"example.com/sekali"
)

const secret = "fake-app-secret"

var (
	ctx      = context.Background()
	anyType  = []string{"*"}
	anyEvent = sekali.TestEvent{Source: "shop", Type: "paid", Payload: "{}"}
)

type shop struct {
	*testing.T
	*sekali.Receiver
	db *sql.DB
}

func open(t *testing.T, config sekali.Config) shop {
	s := shop{T: t}
	var err error
	s.db, err = sql.Open("sqlite3", filepath.Join(t.TempDir(), "shop.db"))
	s.check(err)
	t.Cleanup(func() { s.db.Close() })
	s.db.SetMaxOpenConns(2)
	s.exec("create table entries (text text)")

	config.Secret = secret
	s.Receiver, err = sekali.NewReceiver(s.db, config)
	s.check(err)
	s.check(s.Migrate(ctx))
	s.check(s.Migrate(ctx))
	return s
}

func (s shop) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s shop) exec(statement string) {
	s.Helper()
	_, err := s.db.Exec(statement)
	s.check(err)
}

func (s shop) equal(got, want any) {
	s.Helper()
	if !reflect.DeepEqual(got, want) {
		s.Errorf("got %#v, want %#v", got, want)
	}
}

func (s shop) fails(err error, text string) {
	s.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		s.Errorf("got the error %v, want %q", err, text)
	}
}

func (s shop) entries() (texts string) {
	s.Helper()
	s.check(s.db.QueryRow("select coalesce(group_concat(text, ' '), '') from entries").Scan(&texts))
	return texts
}

func (s shop) deliver(event sekali.TestEvent) sekali.Outcome {
	s.Helper()
	outcome, err := s.Deliver(ctx, event)
	s.check(err)
	return outcome
}

// ask sends a signed request for one event, and returns the answer's result.
func (s shop) ask(ctx context.Context) string { return s.answer(ctx).Result }

type answer struct {
	Result string
	Error  struct{ Message, Place string }
}

func (s shop) answer(ctx context.Context) (reply answer) {
	body := `{"sekali":1,"key":"` + strings.Repeat("a", 64) + `","source":"shop","id":"evt_1","type":"paid"}` + "\n{}"
	mac, now := hmac.New(sha256.New, []byte(secret)), time.Now().Unix()
	fmt.Fprintf(mac, "sekali-app-v1\n%d\n%s", now, body)
	request := httptest.NewRequest("POST", "/sekali", strings.NewReader(body)).WithContext(ctx)
	request.Header.Set("Sekali-Signature", fmt.Sprintf("t=%d,v1=%x", now, mac.Sum(nil)))

	response := httptest.NewRecorder()
	s.ServeHTTP(response, request)
	s.check(json.Unmarshal(response.Body.Bytes(), &reply))
	return reply
}

// adding returns a handler that adds the event's id to the entries, and then calls the function.
func adding(then sekali.Func) []sekali.Handler {
	add := func(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
		if _, err := tx.ExecContext(ctx, "insert into entries values (?)", event.ID); err != nil {
			return err
		}
		return then(ctx, tx, event)
	}
	return []sekali.Handler{sekali.Each{Name: "add", Source: "shop", Types: anyType, Func: add}}
}

func nothing(context.Context, *sql.Tx, sekali.Event) error { return nil }

func TestDeliverKnowsDuplicatesLateEventsAndSkippedHandlers(t *testing.T) {
	s := open(t, sekali.Config{Handlers: append(adding(nothing),
		sekali.Latest{Name: "keep", Source: "shop", Types: []string{"pa*"}, Func: nothing},
		sekali.After{
			Name: "notify", Source: "shop", Types: anyType,
			When: func(context.Context, sekali.Event) (bool, error) { return false, nil },
			Func: func(context.Context, sekali.Event) error { return errors.New("it has run") },
		},
	)})
	skipped := []string{"notify"}
	newer := sekali.TestEvent{Source: "shop", Type: "paid", ID: "new", Version: 2}
	s.equal(s.deliver(newer), sekali.Outcome{Ran: []string{"add", "keep"}, Skipped: skipped})
	s.equal(s.deliver(newer), sekali.Outcome{Duplicate: true, Skipped: skipped})
	s.equal(s.deliver(sekali.TestEvent{Source: "shop", Type: "paid", ID: "old", Version: 1}).Late, []string{"keep"})
	s.equal(s.entries(), "new old")
	_, err := s.Deliver(ctx, sekali.TestEvent{Source: "shoq"})
	s.fails(err, "no handler has the source")
}

func TestDeliverWorksWithinTheTransactionOfATest(t *testing.T) {
	s := open(t, sekali.Config{Handlers: adding(func(_ context.Context, _ *sql.Tx, event sekali.Event) error {
		if event.Waited < time.Hour {
			return sekali.Wait(event.Header.Get("x-topic"))
		}
		return nil
	})})
	tx, err := s.db.Begin()
	s.check(err)
	event := sekali.TestEvent{Source: "shop", Type: "paid", Header: map[string]string{"X-Topic": "paid"}, Tx: tx}
	_, err = s.Deliver(ctx, event)
	s.equal(err, sekali.Wait("paid"))

	event.Waited = time.Hour
	s.deliver(event)
	var count int
	s.check(tx.QueryRow("select count(*) from entries").Scan(&count))
	s.equal(count, 1)
	s.check(tx.Rollback())
	s.equal(s.entries(), "")
}

func TestByOrdersEachEntityByItsVersionsToo(t *testing.T) {
	by := func(context.Context, sekali.Event) (string, error) { return "ann", nil }
	s := open(t, sekali.Config{Handlers: []sekali.Handler{
		sekali.Latest{Name: "keep", Source: "shop", Types: anyType, By: by, Func: nothing},
	}})
	late := func(entity string, version int64, minute int) int {
		at := time.Date(2026, 1, 1, 10, minute, 0, 0, time.UTC)
		event := sekali.TestEvent{Source: "shop", Payload: minute, Entity: entity, Version: version, Time: at}
		return len(s.deliver(event).Late)
	}
	s.equal([]int{late("sub_1", 2, 0), late("sub_2", 1, 3), late("sub_1", 1, 5)}, []int{0, 0, 1})
}

func TestOnlyFailuresReachOnError(t *testing.T) {
	var result error
	var reported []string
	s := open(t, sekali.Config{
		Handlers: adding(func(context.Context, *sql.Tx, sekali.Event) error { return result }),
		OnError:  func(_ context.Context, event sekali.Event, err error) { reported = append(reported, err.Error()) },
	})
	for want, err := range map[string]error{
		"wait": fmt.Errorf("it %w", sekali.Wait("waits")), "reject": sekali.Reject("no"), "failed": errors.New("broken"),
	} {
		result = err
		s.equal(s.ask(ctx), want)
	}
	s.exec("drop table sekali_receipts")
	s.equal(s.ask(ctx), "unavailable")
	s.equal(reported, []string{"add: broken", "no such table: sekali_receipts"})
	s.equal(s.entries(), "")
}

func TestEveryPanicFailsTheEvent(t *testing.T) {
	for _, escape := range []func() error{
		func() error { panic(nil) },
		func() error { return (*json.SyntaxError)(nil) },
	} {
		s := open(t, sekali.Config{
			Handlers: adding(func(context.Context, *sql.Tx, sekali.Event) error { return escape() }),
			OnError:  func(context.Context, sekali.Event, error) {},
		})
		s.equal([]string{s.ask(ctx), s.entries()}, []string{"failed", ""})
	}
}

func TestSekaliGetsThePlaceOfAPanicAndTheApplicationItsStack(t *testing.T) {
	var reported error
	s := open(t, sekali.Config{
		Handlers: adding(func(context.Context, *sql.Tx, sekali.Event) error { return errors.New(strings.Repeat("a", -1)) }),
		OnError:  func(_ context.Context, _ sekali.Event, err error) { reported = err },
	})
	problem := s.answer(ctx).Error
	s.equal(problem.Message, "panic: strings: negative Repeat count")
	s.equal(strings.Contains(problem.Place, "/receiver_test.go:"), true)
	s.fails(reported, "goroutine ")
}

func TestAnArgumentWithoutExportedFieldsIsRefused(t *testing.T) {
	type private struct{ to string }
	mail := sekali.Task[private]{Name: "mail", Func: func(context.Context, sekali.Event, private) error { return nil }}
	s := open(t, sekali.Config{
		Tasks: []sekali.AnyTask{mail},
		Handlers: adding(func(ctx context.Context, _ *sql.Tx, event sekali.Event) error {
			return mail.Schedule(ctx, event, private{to: "ann"})
		}),
	})
	_, err := s.Deliver(ctx, anyEvent)
	s.fails(err, "no exported field")
}

func TestADeferredRollbackFailsTheEvent(t *testing.T) {
	s := open(t, sekali.Config{Handlers: adding(func(_ context.Context, tx *sql.Tx, _ sekali.Event) error {
		defer tx.Rollback()
		return nil
	})})
	_, err := s.Deliver(ctx, anyEvent)
	s.fails(err, "called Commit or Rollback")
}

func TestEventsLeaveHalfOfThePool(t *testing.T) {
	inside, release := make(chan bool), make(chan bool)
	s := open(t, sekali.Config{Handlers: adding(func(context.Context, *sql.Tx, sekali.Event) error {
		inside <- true
		<-release
		return nil
	})})
	first := make(chan string)
	go func() { first <- s.ask(ctx) }()
	<-inside

	impatient, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	_, err := s.Deliver(impatient, anyEvent)
	s.fails(err, "other events kept their half of the pool")
	close(release)
	s.equal(<-first, "done")
}

func TestATaskIsNotRepeatedBecauseSekaliHasGivenUp(t *testing.T) {
	request, giveUp := context.WithCancel(ctx)
	defer giveUp()
	var got []map[string]int64
	mail := sekali.Task[map[string]int64]{Name: "mail", Func: func(_ context.Context, _ sekali.Event, to map[string]int64) error {
		got = append(got, to)
		giveUp()
		return nil
	}}
	argument := map[string]int64{"é 😀 \x00 ? '": 1<<53 + 1}
	s := open(t, sekali.Config{
		Tasks: []sekali.AnyTask{mail},
		Handlers: adding(func(ctx context.Context, _ *sql.Tx, event sekali.Event) error {
			return mail.Schedule(ctx, event, argument)
		}),
	})
	s.equal([]string{s.ask(request), s.ask(ctx)}, []string{"done", "done"})
	s.equal(got, []map[string]int64{argument})
}

func TestACallThatCannotBeStoredFailsTheEventEvenIfItsErrorIsIgnored(t *testing.T) {
	mail := sekali.Task[any]{Name: "mail", Func: func(context.Context, sekali.Event, any) error { return nil }}
	for text, task := range map[string]sekali.Task[any]{"cannot be stored as JSON": mail, "not in Config.Tasks": {Name: "post"}} {
		var kept sekali.Event
		s := open(t, sekali.Config{
			Tasks: []sekali.AnyTask{mail},
			Handlers: adding(func(ctx context.Context, _ *sql.Tx, event sekali.Event) error {
				kept = event
				_ = task.Schedule(ctx, event, func() {})
				return nil
			}),
		})
		_, err := s.Deliver(ctx, anyEvent)
		s.fails(err, text)
		s.equal(s.entries(), "")
		s.fails(mail.Schedule(ctx, kept, 1), "after its handler has returned")
		s.fails(mail.Schedule(ctx, sekali.Event{}, 1), "only an Each or Latest handler")
	}
}

func TestPendingCallsAreListedSurviveAPruneAndCanBeDropped(t *testing.T) {
	mail := sekali.Task[int]{Name: "mail", Func: func(context.Context, sekali.Event, int) error { panic("no mail today") }}
	s := open(t, sekali.Config{
		Tasks:    []sekali.AnyTask{mail},
		Handlers: adding(func(ctx context.Context, _ *sql.Tx, event sekali.Event) error { return mail.Schedule(ctx, event, 1) }),
	})
	event := sekali.TestEvent{Source: "shop", ID: "evt_1"}
	_, err := s.Deliver(ctx, event)
	s.fails(err, "panic: no mail today")

	s.exec("update sekali_receipts set created_at = created_at - 2 * 86400")
	_, err = s.Prune(ctx, time.Hour)
	s.fails(err, "at least one day")
	for keep, want := range []int{0, 1} {
		deleted, err := s.Prune(ctx, []time.Duration{sekali.Retention, 24 * time.Hour}[keep])
		s.equal([]any{deleted, err}, []any{want, nil})
	}

	calls, err := s.PendingCalls(ctx)
	s.check(err)
	s.equal([]any{len(calls), calls[0].Task, calls[0].Source, calls[0].EventID}, []any{1, "mail", "shop", "evt_1"})
	for _, want := range []int{1, 0} {
		dropped, err := s.DropCalls(ctx, "mail")
		s.equal([]any{dropped, err}, []any{want, nil})
	}
	s.equal(s.deliver(event).Tasks, []string(nil))
}

func TestPruneDeletesOnlyTheLocksWithoutAToken(t *testing.T) {
	s := open(t, sekali.Config{Handlers: adding(func(context.Context, *sql.Tx, sekali.Event) error { return nil })})
	s.exec("with recursive n(i) as (select 1 union all select i + 1 from n where i < 600) " +
		"insert into sekali_positions select i, '', '', '', '' from n")
	s.exec("insert into sekali_positions values ('lock', 'token', '', '', ''), ('position', '', 'entity', '1', '1')")
	_, err := s.Prune(ctx, sekali.Retention)
	s.check(err)

	s.exec("insert into entries select id from sekali_positions order by id")
	s.equal(s.entries(), "lock position")
}

func TestUnclearRegistrationsAreRefused(t *testing.T) {
	s := open(t, sekali.Config{})
	latest := func(name, group string) sekali.Latest {
		return sekali.Latest{Name: name, Source: "shop", Types: anyType, Group: group, Func: nothing}
	}
	withBy := latest("two", "a")
	withBy.By = func(context.Context, sekali.Event) (string, error) { return "key", nil }

	for text, handlers := range map[string][]sekali.Handler{
		"are named one":    {latest("one", "a"), latest("one", "b")},
		"need a Group":     {latest("one", ""), latest("two", "b")},
		"both need a By":   {latest("one", "a"), withBy},
		"Source and Types": {sekali.Each{Name: "one", Func: nothing}},
		"either a Func":    {sekali.After{Name: "one", Source: "shop", Types: anyType}},
	} {
		_, err := sekali.NewReceiver(s.db, sekali.Config{Secret: secret, Handlers: handlers})
		s.fails(err, text)
	}
	_, err := sekali.NewReceiver(s.db, sekali.Config{Secret: " "})
	s.fails(err, "the secret is empty")
}
