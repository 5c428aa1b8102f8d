package sekali

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"sync"
	"time"
)

const (
	maxFailures = 8

	// lockPatience is how long an event keeps trying for its locks. At REPEATABLE READ, each commit
	// fails all transactions that wait for its lock.
	lockPatience = 10 * time.Second

	// cleanUpTimeout limits the statements that hand a connection back as it was.
	cleanUpTimeout = 5 * time.Second
)

type dialect int

const (
	postgres dialect = iota + 1
	mysql
	sqlite
)

// lockError is an error of the statements that take an event's locks.
type lockError struct{ error }

func (e lockError) Unwrap() error { return e.error }

// database runs transactions that commit all of their work or nothing.
type database struct {
	db *sql.DB

	mutex   sync.Mutex
	dialect dialect

	// slots has an element for each open transaction. It is nil if the pool has no limit.
	slots     chan struct{}
	slotsOnce sync.Once
}

// transact runs the work in a transaction, and again after a conflict. If outer is not nil, it uses
// a savepoint of that transaction instead.
func (d *database) transact(ctx context.Context, outer *sql.Tx, work func(*store) error) error {
	if outer != nil {
		return d.inSavepoint(ctx, outer, work)
	}

	deadline := time.Now().Add(lockPatience)
	for failures, pause := 0, 10*time.Millisecond; ; {
		hasBegun := false
		err := d.inTransaction(ctx, func(s *store) error {
			hasBegun = true
			return work(s)
		})
		if !errors.As(err, new(lockError)) || time.Now().After(deadline) {
			failures++
		}

		// An idle connection may have been closed. Only *sql.DB itself would try another one.
		wasStale := !hasBegun && errors.Is(err, driver.ErrBadConn)
		if failures == maxFailures || !(wasStale || isConflict(err)) {
			return err
		}

		select {
		case <-time.After(time.Duration(rand.Int63n(int64(pause)))):
		case <-ctx.Done():
			return err
		}
		if pause < 500*time.Millisecond {
			pause *= 2
		}
	}
}

func (d *database) inTransaction(ctx context.Context, work func(*store) error) error {
	release, err := d.takeSlot(ctx)
	if err != nil {
		return err
	}
	defer release()

	conn, err := d.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	dialect, err := d.dialectOf(ctx, conn)
	if err != nil {
		return err
	}

	// A deadlock ends MySQL's whole transaction. If a handler ignored it, each later statement
	// would be committed by itself, and repeated by the retry.
	if dialect == mysql {
		defer restoreAutocommit(conn)
		if _, err := conn.ExecContext(ctx, "set autocommit = 0"); err != nil {
			return err
		}
	}

	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := work(newStore(tx, dialect)); err != nil {
		return err
	}
	return tx.Commit()
}

func (d *database) inSavepoint(ctx context.Context, tx *sql.Tx, work func(*store) error) error {
	dialect, err := d.dialectOf(ctx, tx)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "savepoint sekali"); err != nil {
		return err
	}
	if err := work(newStore(tx, dialect)); err != nil {
		_, _ = tx.ExecContext(ctx, "rollback to savepoint sekali") // the work's error says more
		return err
	}
	_, err = tx.ExecContext(ctx, "release savepoint sekali")
	return err
}

// takeSlot keeps events to half of a limited pool. The application's pages get the rest, and so do
// the reads that a handler makes through the *sql.DB, which would otherwise wait forever.
func (d *database) takeSlot(ctx context.Context) (release func(), err error) {
	d.slotsOnce.Do(func() {
		if limit := d.db.Stats().MaxOpenConnections; limit == 1 {
			d.slots = make(chan struct{}, 1)
		} else if limit > 1 {
			d.slots = make(chan struct{}, limit/2)
		}
	})
	if d.slots == nil {
		return func() {}, nil
	}

	select {
	case d.slots <- struct{}{}:
		return func() { <-d.slots }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("other events kept their half of the pool: %w", ctx.Err())
	}
}

type querier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// dialectOf asks the database, because a driver may be wrapped for tracing.
func (d *database) dialectOf(ctx context.Context, q querier) (dialect, error) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if d.dialect != 0 {
		return d.dialect, nil
	}

	var version string
	err := q.QueryRowContext(ctx, "select version()").Scan(&version)
	switch {
	case err != nil && q.QueryRowContext(ctx, "select sqlite_version()").Scan(&version) == nil:
		d.dialect = sqlite
	case err != nil:
		return 0, err
	case strings.HasPrefix(version, "PostgreSQL"):
		d.dialect = postgres
	case strings.IndexAny(version, "0123456789") == 0:
		d.dialect = mysql
	default:
		return 0, fmt.Errorf("%s is not supported; use PostgreSQL, MySQL, MariaDB or SQLite", version)
	}
	return d.dialect, nil
}

func restoreAutocommit(conn *sql.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), cleanUpTimeout)
	defer cancel()

	// Turning it on commits whatever is open. After a timeout, database/sql rolls back in another
	// goroutine, which may not have run yet.
	for _, statement := range []string{"rollback", "set autocommit = 1"} {
		if _, err := conn.ExecContext(ctx, statement); err != nil {
			// The application's next request must not get a connection that never commits.
			_ = conn.Raw(func(any) error { return driver.ErrBadConn })
			return
		}
	}
}

// isConflict returns whether the database asks for the transaction to be run again.
func isConflict(err error) bool {
	return hasState(err, "40001", "40P01") ||
		hasStart(err, "Error 1020", "Error 1213", "database is locked", "database table is locked")
}

// isContention returns whether a statement has conflicted with another transaction, or timed out.
func isContention(err error) bool {
	return isConflict(err) || hasState(err, "55P03", "57014") || hasStart(err, "Error 1205")
}

// hasState looks for a SQLSTATE of PostgreSQL.
func hasState(err error, states ...string) bool {
	var current interface{ SQLState() string }    // pgx, and lib/pq since 1.10.6
	var older interface{ Get(field byte) string } // earlier versions of lib/pq
	if errors.As(err, &current) {
		return contains(states, current.SQLState())
	}
	return errors.As(err, &older) && contains(states, older.Get('C'))
}

// hasStart looks at the first words of an error and of its causes. The drivers for MySQL and SQLite
// have no method for their codes, and this module imports no driver.
func hasStart(err error, starts ...string) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		for _, start := range starts {
			if strings.HasPrefix(err.Error(), start) {
				return true
			}
		}
	}
	return false
}
