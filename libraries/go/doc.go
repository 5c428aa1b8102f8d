// Package sekali runs webhook handlers once for each event, in order, in a transaction of
// database/sql. It works with PostgreSQL, MySQL, MariaDB and SQLite.
//
// The Sekali server verifies and stores each webhook, and then calls a [Receiver], which is an
// http.Handler. The receiver stores a receipt in the same transaction as the handlers' writes. So
// those writes happen once, whatever is resent or crashes:
//
//	receiver, err := sekali.NewReceiver(db, sekali.Config{
//		Secret: os.Getenv("SEKALI_APP_SECRET"),
//		Handlers: []sekali.Handler{
//			sekali.Each{Name: "add_credits", Source: "stripe", Types: []string{"invoice.paid"}, Func: addCredits},
//		},
//	})
//
// Any other work may be repeated, such as an email or a statement on the *sql.DB. Give it to a
// [Task].
package sekali
