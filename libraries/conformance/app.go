// The conformance application in Go. README.md describes it.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/lib/pq"
	_ "github.com/mattn/go-sqlite3"

	"example.com/sekali"
)

var (
	db      *sql.DB
	isMySQL bool
)

func main() {
	open(os.Getenv("DATABASE_URL"))
	config := sekali.Config{Secret: os.Getenv("SEKALI_APP_SECRET"), URL: os.Getenv("SEKALI_URL"), OnceTable: "webhook_once"}
	if !exists("without-mail") {
		config.Tasks = []sekali.AnyTask{mail}
	}
	for _, source := range []string{"shop", "sync"} {
		config.Handlers = append(config.Handlers, handlersOf(source)...)
	}
	config.Handlers = append(config.Handlers, sekali.Latest{
		Name: "derive", Source: "shop", Types: []string{"sekali.customer"}, Group: "account", Func: funcOf(call.derive),
	})

	receiver, err := sekali.NewReceiver(db, config)
	check(err)
	check(receiver.Migrate(context.Background()))
	http.Handle("/sekali", receiver)
	http.HandleFunc("/checkout/", func(w http.ResponseWriter, r *http.Request) {
		customer := strings.TrimPrefix(r.URL.Path, "/checkout/")
		changes, err := receiver.Refresh(r.Context(), "shop", customer, &sekali.RefreshOptions{Timeout: time.Minute})
		if err != nil {
			changes = []string{err.Error()}
		}
		fmt.Fprint(w, strings.Join(changes, "; "))
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

func open(address string) {
	parts, err := url.Parse(address)
	check(err)
	driver := map[string]string{"sqlite": "sqlite3", "postgres": "postgres", "mysql": "mysql"}[parts.Scheme]
	switch driver {
	case "sqlite3":
		address = parts.Path
	case "mysql":
		address, isMySQL = fmt.Sprintf("%s@tcp(%s)%s", parts.User, parts.Host, parts.Path), true
	}
	db, err = sql.Open(driver, address)
	check(err)
	db.SetMaxOpenConns(10)
}

func handlersOf(source string) []sekali.Handler {
	isWanted := func(_ context.Context, event sekali.Event) (bool, error) {
		return fieldsOf(event).State != "ignored", nil
	}
	owner := func(_ context.Context, event sekali.Event) (string, error) { return keyOf(fieldsOf(event).Owner), nil }
	secondOwner := func(_ context.Context, event sekali.Event) (string, error) {
		return keyOf(fieldsOf(event).SecondOwner), nil
	}

	handlers := []sekali.Handler{
		sekali.Each{Name: "credit", Source: source, Types: []string{"pay"}, Prepare: prepared(call.credit)},
		sekali.Latest{
			Name: "keep", Source: source, Types: []string{"state.*"}, Group: "state", When: isWanted, Prepare: prepared(call.keep),
		},
		sekali.Latest{
			Name: "keep_plan", Source: source, Types: []string{"plan"}, Group: "plan", By: owner, Prepare: prepared(call.keepPlan),
		},
		sekali.After{Name: "notify", Source: source, Types: []string{"pay"}, Func: notify},
		sekali.Each{Name: "record", Source: source, Types: []string{"invoice"}, Func: funcOf(call.record)},
		sekali.Each{Name: "attach", Source: source, Types: []string{"invoice"}, Func: funcOf(call.attach)},
		sekali.Each{Name: "refresh", Source: source, Types: []string{"refresh"}, Lock: owner, Prepare: fetchRemote},
		sekali.Each{Name: "add", Source: source, Types: []string{"add"}, Prepare: fetchAndAdd},
	}
	save := []string{"save"}
	if !exists("without-save") {
		handlers = append(handlers, sekali.Each{Name: "save", Source: source, Types: save, Lock: owner, Func: funcOf(call.save)})
	}
	if exists("with-bonus") {
		handlers = append(handlers, sekali.Each{Name: "bonus", Source: source, Types: save, Lock: secondOwner, Func: funcOf(call.bonus)})
	}
	return handlers
}

type fields struct {
	Amount      int
	Patience    float64
	State       string
	Then        string
	Other       string
	Owner       any
	SecondOwner any `json:"second_owner"`
	Mails       []string
	Customer    struct{ ID, Name string }
	BonusMails  []string `json:"bonus_mails"`
}

func fieldsOf(event sekali.Event) (f fields) {
	if err := json.Unmarshal(event.Payload, &f); err != nil {
		panic(err)
	}
	return f
}

func keyOf(owner any) string {
	if owner == nil {
		return ""
	}
	return fmt.Sprint(owner)
}

// call has what a handler gets, and the fields of the payload.
type call struct {
	ctx   context.Context
	tx    *sql.Tx
	event sekali.Event
	fields
}

func funcOf(method func(call) error) sekali.Func {
	return func(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
		return method(call{ctx, tx, event, fieldsOf(event)})
	}
}

func prepared(method func(call) error) func(context.Context, sekali.Event) (sekali.Func, error) {
	return func(_ context.Context, event sekali.Event) (sekali.Func, error) {
		pause("prepare", event)
		return funcOf(method), nil
	}
}

func (c call) credit() error {
	if err := c.record(); err != nil {
		return err
	}
	hasBalance, err := c.addToBalance(c.event.Entity, c.Amount)
	if err != nil {
		return err
	}
	if !hasBalance {
		return sekali.Wait("the balance is not there yet")
	}
	pause("inside", c.event)

	switch {
	case c.Then == "catch" && c.event.Attempt == 1:
		_ = c.sql("delete from no_such_table")
	case c.Then == "cross":
		_, err = c.addToBalance(c.Other, 1)
		return err
	case c.Then == "cross and catch":
		if _, err := c.addToBalance(c.Other, 1); err != nil {
			_ = c.record()
		}
	case c.Then == "commit":
		_ = c.tx.Commit()
		return errors.New("after the commit")
	case c.Then == "rollback":
		_ = c.sql("rollback")
		return c.record()
	case c.Then == "escape" && c.event.Attempt == 1:
		panic("it is broken")
	case c.Then == "fail" && exists("broken"):
		return errors.New("it is broken")
	case c.Then == "reject" && exists("broken"):
		return fmt.Errorf("it is %w", sekali.Reject("broken"))
	}
	return nil
}

func (c call) keep() error {
	if err := c.writeState(c.event.Entity, c.State); err != nil {
		return err
	}
	c.callMail(c.Mails...)
	pause("inside", c.event)
	return nil
}

func (c call) keepPlan() error { return c.writeState(keyOf(c.Owner), c.State) }

func (c call) derive() error {
	id, name := c.Customer.ID, c.Customer.Name
	if exists("broken") {
		return errors.New("it is broken")
	}
	if err := c.sql("insert into ledger values ($1)", id); err != nil {
		return err
	}
	var stored string
	if err := c.tx.QueryRowContext(c.ctx, spell("select state from states where id = $1"), id).Scan(&stored); err != nil {
		return err
	}

	if stored == name {
		c.event.ReportChanges()
		return nil
	}
	c.event.ReportChanges("name: " + name)
	c.callMail(name)
	return c.writeState(id, name)
}

func (c call) save() error {
	var amount int
	if err := c.tx.QueryRowContext(c.ctx, spell("select amount from balances where id = $1"), c.event.Entity).Scan(&amount); err != nil {
		return err
	}
	pause("inside", c.event)
	if err := c.sql("update balances set amount = $1 where id = $2", amount+c.Amount, c.event.Entity); err != nil {
		return err
	}
	if err := c.record(); err != nil {
		return err
	}
	c.callMail(c.Mails...)

	switch c.Then {
	case "beside":
		_, _ = db.ExecContext(c.ctx, spell("insert into ledger values ($1)"), "beside "+c.event.ID)
	case "undo":
		_ = c.sql("savepoint undone")
		c.callMail("undone")
		_ = c.sql("rollback to savepoint undone")
	}
	if exists("broken") {
		return errors.New("it is broken")
	}
	return nil
}

func (c call) bonus() error {
	if err := c.sql("insert into ledger values ($1)", "bonus "+c.event.ID); err != nil {
		return err
	}
	pause("bonus", c.event)
	c.callMail(c.BonusMails...)
	return nil
}

func (c call) record() error { return c.sql("insert into ledger values ($1)", c.event.ID) }

func (c call) attach() error {
	if hasBalance, err := c.addToBalance(c.event.Entity, c.Amount); err != nil || hasBalance {
		return err
	}
	if c.event.Waited.Seconds() < c.Patience {
		return sekali.Wait("the balance is not there yet")
	}
	pause("gave-up", c.event)
	return nil
}

func fetchRemote(_ context.Context, event sekali.Event) (sekali.Func, error) {
	owner := keyOf(fieldsOf(event).Owner)
	state, err := os.ReadFile("remote-" + owner)
	if err != nil {
		return nil, err
	}
	appendLine("prepared", event.ID)
	lines, err := os.ReadFile("prepared")
	check(err)
	count := len(regexp.MustCompile("(?m)^"+event.ID+"$").FindAll(lines, -1))
	pause(fmt.Sprintf("fetch%d", count), event)

	return funcOf(func(c call) error {
		pause("inside", c.event)
		if err := c.writeState(owner, string(state)); err != nil {
			return err
		}
		return c.record()
	}), nil
}

func fetchAndAdd(ctx context.Context, event sekali.Event) (sekali.Func, error) {
	_, err := fetchRemote(ctx, event)
	return funcOf(call.add), err
}

func (c call) add() error {
	owner := keyOf(c.Owner)
	if c.Then == "open" {
		if err := c.sql("insert into balances values ($1, 0)", owner); err != nil {
			return err
		}
	}

	var amount int
	err := c.tx.QueryRowContext(c.ctx, spell("select amount from balances where id = $1"), owner).Scan(&amount)
	if errors.Is(err, sql.ErrNoRows) {
		return sekali.Wait("the balance is not there yet")
	}
	if err != nil {
		return err
	}
	pause("inside", c.event)
	return c.sql("update balances set amount = $1 where id = $2", amount+c.Amount, owner)
}

func notify(_ context.Context, event sekali.Event) error {
	pause("after", event)
	if exists("broken-after") {
		return errors.New("no mail today")
	}
	appendLine("notified", event.ID)
	return nil
}

var mail = sekali.Task[string]{Name: "mail", Func: func(_ context.Context, event sekali.Event, text string) error {
	pause("task", event)
	if exists("broken-task") && text != "safe" {
		return errors.New("no mail today")
	}
	appendLine("mailed", strings.Join([]string{event.ID, text, event.Key}, " "))
	return nil
}}

// callMail can ignore errors, because the library fails the event for them.
func (c call) callMail(texts ...string) {
	for _, text := range texts {
		_ = mail.Schedule(c.ctx, c.event, text)
	}
}

func (c call) addToBalance(id string, amount int) (bool, error) {
	result, err := c.tx.ExecContext(c.ctx, spell("update balances set amount = amount + $1 where id = $2"), amount, id)
	if err != nil {
		return false, err
	}
	rows, err := result.RowsAffected()
	return rows == 1, err
}

func (c call) writeState(id, state string) error {
	return c.sql("update states set state = $1 where id = $2", state, id)
}

func (c call) sql(statement string, values ...any) error {
	_, err := c.tx.ExecContext(c.ctx, spell(statement), values...)
	return err
}

func spell(statement string) string {
	if isMySQL {
		return strings.NewReplacer("$1", "?", "$2", "?").Replace(statement)
	}
	return statement
}

func pause(point string, event sekali.Event) {
	hold, reached := "hold-"+point+"-"+event.ID, "at-"+point+"-"+event.ID
	if !exists(hold) || exists(reached) {
		return
	}
	check(os.WriteFile(reached, nil, 0o644))
	for exists(hold) {
		time.Sleep(10 * time.Millisecond)
	}
}

func appendLine(name, line string) {
	file, err := os.OpenFile(name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	check(err)
	defer file.Close()
	_, err = fmt.Fprintln(file, line)
	check(err)
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
