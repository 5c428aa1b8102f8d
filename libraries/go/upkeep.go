package sekali

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Retention is how long receipts are usually kept.
const Retention = 400 * 24 * time.Hour

var (
	//go:embed schema.sql
	schema string

	//go:embed schema_mysql.sql
	schemaOfMySQL string

	//go:embed private_postgres.sql
	revokePublic string
)

// Migrate creates the library's two tables if they are missing. For a migration tool of your own,
// the module has the same statements in schema.sql, private_postgres.sql and schema_mysql.sql.
func (r *Receiver) Migrate(ctx context.Context) error {
	return r.database.transact(ctx, nil, func(s *store) error {
		var statements []string
		switch s.dialect {
		case postgres:
			// Even with "if not exists", creating the index would wait for all running events.
			const query = "select 1 from pg_class where oid = to_regclass('sekali_positions')"
			_, exists, err := s.read(ctx, query)
			if err != nil {
				return err
			}
			// Two processes that start together would both try to create a table, and one would
			// fail.
			statements = []string{"select pg_advisory_xact_lock(hashtext('sekali_receipts'))"}
			if !exists {
				statements = append(statements, split(schema)...)
			}
			statements = append(statements, revokePublic)
		case mysql:
			statements = split(schemaOfMySQL)
		case sqlite:
			statements = split(schema)
		}

		for _, statement := range statements {
			if _, err := s.tx.ExecContext(ctx, statement); err != nil {
				return fmt.Errorf("sekali: could not create its tables: %w", err)
			}
		}
		return nil
	})
}

func split(statements string) []string {
	return strings.Split(strings.Trim(statements, ";\n"), ";")
}

// Prune deletes the receipts that are older than keep, such as [Retention], and returns how many.
// Their events would run again if they came again. Pending calls stay.
func (r *Receiver) Prune(ctx context.Context, keep time.Duration) (total int, err error) {
	if keep < 24*time.Hour {
		return 0, errors.New("sekali: receipts must be kept for at least one day")
	}

	if err := r.pruneLocks(ctx); err != nil {
		return 0, err
	}

	before := time.Now().Add(-keep)
	for {
		var deleted int64
		err := r.database.transact(ctx, nil, func(s *store) (err error) {
			deleted, err = s.pruneSome(ctx, before)
			return err
		})
		if err != nil || deleted == 0 {
			return total, err
		}
		total += int(deleted)
	}
}

func (r *Receiver) pruneLocks(ctx context.Context) error {
	for afterID := ""; ; {
		var lastID string
		err := r.database.transact(ctx, nil, func(s *store) (err error) {
			lastID, err = s.pruneSomeLocks(ctx, afterID)
			return err
		})
		// Locks that are in use are left to the next run.
		if lastID == "" || (err != nil && !isContention(err)) {
			return err
		}
		afterID = lastID
	}
}

// PendingCalls returns the calls of tasks that have not run, the oldest first.
func (r *Receiver) PendingCalls(ctx context.Context) (calls []Call, err error) {
	err = r.database.transact(ctx, nil, func(s *store) (err error) {
		calls, err = s.readAllCalls(ctx)
		return err
	})
	return calls, err
}

// DropCalls gives up the pending call with an id, or all of those of a task, and returns how many.
// A resend does not make them again.
func (r *Receiver) DropCalls(ctx context.Context, idOrTask string) (int, error) {
	var dropped int
	err := r.database.transact(ctx, nil, func(s *store) error {
		dropped = 0
		calls, err := s.readAllCalls(ctx)
		if err != nil {
			return err
		}
		for _, call := range calls {
			if call.ID != idOrTask && call.Task != idOrTask {
				continue
			}
			wasPending, err := s.finishCall(ctx, call.ID)
			if err != nil {
				return err
			}
			if wasPending {
				dropped++
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return dropped, nil
}
