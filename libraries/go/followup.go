package sekali

import (
	"context"
	"fmt"
	"time"
)

// recordTimeout limits the statements that record a success.
const recordTimeout = 30 * time.Second

// followUp runs the pending calls, and then the After handlers. One that fails does not hold up the
// others. It returns the first error.
func (r *run) followUp(ctx context.Context) (first error) {
	var culprit string
	note := func(name string, err error) {
		if err != nil && first == nil {
			culprit, first = name, err
		}
	}

	if contains([]action{noAction, actionOnly, actionLatest}, r.head.Action) {
		for _, call := range r.pending {
			note(call.Task, r.runCall(ctx, call))
		}
		r.pending = nil
	}
	if r.head.Action == noAction {
		for _, h := range r.plan.after {
			note(h.Name, r.runAfter(ctx, h))
		}
	}
	r.running = culprit
	return first
}

func (r *run) runCall(ctx context.Context, call Call) error {
	// Another request for this event may have run it since the list was read.
	var stillPending []Call
	err := r.transact(ctx, func(s *store) (err error) {
		stillPending, err = s.readCallsBetween(ctx, call.ID, call.ID)
		return err
	})
	if err != nil || len(stillPending) == 0 {
		return err
	}

	task := r.tasks[call.Task]
	if task == nil {
		return fmt.Errorf("the task %s has a pending call, but is not in Config.Tasks. "+
			"List it again, or drop its calls with Receiver.DropCalls", call.Task)
	}
	if len(call.arguments) != 1 {
		return fmt.Errorf("its call %s has %d arguments, but a Task takes one", call.ID, len(call.arguments))
	}
	event := r.event
	event.Key = call.ID
	if err := r.call(call.Task, func() error { return task.run(ctx, event, call.arguments[0]) }); err != nil {
		return err
	}

	err = r.record(func(ctx context.Context, s *store) error {
		_, err := s.finishCall(ctx, call.ID)
		return err
	})
	if err == nil {
		r.outcome.Tasks = append(r.outcome.Tasks, call.Task)
	}
	return err
}

func (r *run) runAfter(ctx context.Context, h *registration) error {
	mark := digest(r.head.Key, h.Name)
	var hasRun bool
	err := r.transact(ctx, func(s *store) (err error) {
		_, hasRun, err = s.readReceipt(ctx, mark)
		return err
	})
	if err != nil {
		return err
	}

	if !hasRun {
		if err := r.plan.errors[h.Name]; err != nil {
			return err
		}
		if err := r.call(h.Name, func() error { return h.Func(ctx, nil, r.event) }); err != nil {
			return err
		}
		err := r.record(func(ctx context.Context, s *store) error {
			if err := s.insertMark(ctx, mark); err != nil || r.head.FirstKey == "" {
				return err
			}
			return s.insertMark(ctx, digest(r.head.FirstKey, h.Name))
		})
		if err != nil {
			return err
		}
	}
	r.outcome.Ran = append(r.outcome.Ran, h.Name)
	return nil
}

// record stores a success even if Sekali has given up on the request, since the retry would
// otherwise repeat an email.
func (r *run) record(work func(context.Context, *store) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), recordTimeout)
	defer cancel()
	return r.transact(ctx, func(s *store) error { return work(ctx, s) })
}
