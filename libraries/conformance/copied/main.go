// The conformance application for the smallest receiver in Go. The test puts it into `go/`.
// ../README.md describes the handlers.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	_ "github.com/lib/pq"
	_ "github.com/mattn/go-sqlite3"

	"example.com/shop/sekali"
)

func main() {
	driver, url := "postgres", os.Getenv("DATABASE_URL")
	if strings.HasPrefix(url, "sqlite:") {
		driver, url = "sqlite3", strings.TrimPrefix(url, "sqlite:")
	}
	db, err := sql.Open(driver, url)
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxOpenConns(5)

	handlers := []sekali.Handler{
		handler("credit", sekali.Each, call.credit, "pay"),
		handler("notify", sekali.Each, call.notify, "pay"),
		handler("record", sekali.Each, call.record, "invoice", "state.updated"),
		handler("attach", sekali.Each, call.attach, "invoice"),
		handler("keep", sekali.Latest, call.keep, "state.*"),
	}
	if exists("with-keep-plan") {
		handlers = append(handlers, handler("keep_plan", sekali.Latest, call.keep, "plan"))
	}
	receiver, err := sekali.NewReceiver(db, os.Getenv("SEKALI_APP_SECRET"), handlers...)
	if err != nil {
		log.Fatal(err)
	}
	http.Handle("/sekali", receiver)
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

// call has what a handler gets, and the fields of the payload.
type call struct {
	ctx   context.Context
	tx    *sql.Tx
	event sekali.Event

	Amount   int
	Patience float64
	State    string
	Then     string
}

func handler(name string, kind sekali.Kind, method func(call) error, types ...string) sekali.Handler {
	run := func(ctx context.Context, tx *sql.Tx, event sekali.Event) error {
		c := call{ctx: ctx, tx: tx, event: event}
		if err := json.Unmarshal(event.Payload, &c); err != nil {
			return err
		}
		return method(c)
	}
	return sekali.Handler{Name: name, Kind: kind, Source: "shop", Types: types, Func: run}
}

func (c call) credit() error {
	if err := c.record(); err != nil {
		return err
	}
	hasBalance, err := c.addToBalance()
	if err != nil {
		return err
	}
	if !hasBalance {
		return sekali.Wait("the balance is not there yet")
	}
	if err := c.pause("inside"); err != nil {
		return err
	}

	switch {
	case c.Then == "catch" && c.event.Attempt == 1:
		_, _ = c.sql("delete from no_such_table")
	case c.Then == "commit":
		_ = c.tx.Commit()
		return errors.New("after the commit")
	case c.Then == "rollback":
		_, _ = c.sql("rollback")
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

func (c call) notify() error {
	file, err := os.OpenFile("notified", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = fmt.Fprintln(file, c.event.ID)
	return err
}

func (c call) record() error {
	_, err := c.sql("insert into ledger values ($1)", c.event.ID)
	return err
}

func (c call) attach() error {
	if hasBalance, err := c.addToBalance(); err != nil || hasBalance {
		return err
	}
	if c.event.Waited.Seconds() < c.Patience {
		return sekali.Wait("the balance is not there yet")
	}
	return c.pause("gave-up")
}

func (c call) keep() error {
	if _, err := c.sql("update states set state = $1 where id = $2", c.State, c.event.Entity); err != nil {
		return err
	}
	return c.pause("inside")
}

func (c call) addToBalance() (bool, error) {
	rows, err := c.sql("update balances set amount = amount + $1 where id = $2", c.Amount, c.event.Entity)
	return rows == 1, err
}

func (c call) pause(point string) error {
	hold, reached := "hold-"+point+"-"+c.event.ID, "at-"+point+"-"+c.event.ID
	if !exists(hold) || exists(reached) {
		return nil
	}
	if err := os.WriteFile(reached, nil, 0o644); err != nil {
		return err
	}
	for exists(hold) {
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

func (c call) sql(statement string, values ...any) (int64, error) {
	result, err := c.tx.ExecContext(c.ctx, statement, values...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}
