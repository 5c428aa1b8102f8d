# frozen_string_literal: true

module Sekali
  # All of the library's SQL, within one transaction.
  #
  # Every decision is made by a write, because a read on MySQL may see an old snapshot. Each write
  # also empties Rails' query cache, so a handler never sees what was read before its lock.
  class Store
    DIALECTS = {
      "PostgreSQL" => :postgresql, "PostGIS" => :postgresql,
      "Mysql2" => :mysql, "Trilogy" => :mysql,
      "SQLite" => :sqlite
    }.freeze
    RECEIPT = "into sekali_receipts (id, token, created_at, outcome) values (?, ?, ?, ?)"
    POSITION = "into sekali_positions (id, token, entity, entity_order, time_order) values (?, ?, '', '', '')"
    EMPTY_LOCKS = "from sekali_positions where token = '' and entity = ''"

    attr_reader :connection

    def initialize(connection)
      @connection = connection
      @dialect = DIALECTS.fetch(connection.adapter_name) do |name|
        raise "#{name} is not supported; use PostgreSQL, MySQL, MariaDB or SQLite"
      end
      # This tells the receipts of this transaction from those of a twin.
      @token = new_token
    end

    def mysql? = @dialect == :mysql
    def sqlite? = @dialect == :sqlite

    # Inserts a receipt, and returns whether its key is new. A twin waits here for the first
    # transaction to end.
    def open_receipt(key) = insert_if_new(RECEIPT, key, @token, Time.now.to_i, "")

    # Records only that a key has been used.
    def insert_mark(key) = insert_if_new(RECEIPT, key, "", Time.now.to_i, "{}")

    # Returns the receipt's outcome, or nil.
    def read_receipt(key) = read("select outcome from sekali_receipts where id = ?", key).dig(0, 0)

    # Gives a finished receipt this transaction's token, and returns its current outcome.
    def lock_receipt(key)
      write("update sekali_receipts set token = ? where id = ? and outcome <> ''", @token, key)
      read_receipt(key)
    end

    # Stores the outcome. Returns false if the receipt is gone, because its transaction was rolled
    # back.
    def close_receipt(key, outcome)
      write("update sekali_receipts set outcome = ? where id = ? and token = ?", outcome, key, @token) == 1
    end

    # Leaves an existing row as it is, so that a resend does not repeat a finished call.
    def add_call(id, call) = insert_if_new(RECEIPT, id, "pending", Time.now.to_i, call)

    # Returns the id, time and text of each pending call, or of those in a range of ids.
    def read_pending(ids)
      sql = "select id, created_at, outcome from sekali_receipts where token = 'pending'"
      ids ? read("#{sql} and id between ? and ?", ids.begin, ids.end) : read(sql)
    end

    def finish_call(id)
      write("update sekali_receipts set token = '', outcome = '{}' where id = ? and token = 'pending'", id) == 1
    end

    # Waits for the lock's holder. The write also fails a transaction whose snapshot is older than
    # that commit.
    def take_lock(id)
      token = new_token
      write("insert #{POSITION} #{or_update} token = ?", id, token, token)
    end

    # Takes a lock as #take_lock does, but makes no `prepare:` run again. A new row gets an empty
    # token.
    def take_lock_keeping_token(id) = write("insert #{POSITION} #{or_update} token = sekali_positions.token", id, "")

    # Returns the lock's last committed token. A missing row counts as an empty token.
    def read_lock(id) = read("select token from sekali_positions where id = ?", id).dig(0, 0) || ""

    # Takes the lock, unless another event has changed its token since #read_lock returned `seen`.
    def take_unchanged_lock(id, seen)
      take_lock_keeping_token(id) if seen.empty?
      write("update sekali_positions set token = ? where id = ? and token = ?", new_token, id, seen) == 1
    end

    # Locks a position, and moves it to this event. Returns false if a newer event has it.
    def advance(id, order)
      take_lock(id)
      place = order.values_at("entity", "position", "time")
      write(<<~SQL.squish, @token, *place, id, *place) == 1
        update sekali_positions set token = ?, entity = ?, entity_order = ?, time_order = ?
        where id = ? and case when entity = '' then true
          when entity = ? then #{as_bytes('entity_order')} <= ? else #{as_bytes('time_order')} < ? end
      SQL
    end

    def once_key?(table, key) = read("select 1 from #{quoted(table)} where idempotency_key = ?", key).any?

    def insert_once_key(table, key) = write("insert into #{quoted(table)} (idempotency_key) values (?)", key)

    # Deletes some of the receipts from before a time, and returns how many.
    def prune_some(before)
      old = "select id from sekali_receipts where created_at < ? and token <> 'pending' limit 1000"
      write("delete from sekali_receipts where id in (select id from (#{old}) as old_ones)", before.to_i)
    end

    # Returns the ids of the next locks whose token is empty. Such a row means the same as none.
    def read_empty_locks(after_id) = read("select id #{EMPTY_LOCKS} and id > ? order by id limit 500", after_id).flatten

    # Takes ids, because on MySQL a `delete` locks every row that it scans.
    def delete_empty_locks(ids) = write("delete #{EMPTY_LOCKS} and id in (#{ids.map { '?' }.join(', ')})", *ids)

    private

    def or_update = mysql? ? "on duplicate key update" : "on conflict (id) do update set"

    def new_token = SecureRandom.hex(16)

    def quoted(table) = @connection.quote_table_name(table)

    # The database's collation may sort "a" before "B".
    def as_bytes(column)
      { postgresql: "#{column} collate \"C\"", mysql: "cast(#{column} as binary)", sqlite: column }.fetch(@dialect)
    end

    def insert_if_new(into, *values)
      write(mysql? ? "insert ignore #{into}" : "insert #{into} on conflict do nothing", *values) == 1
    end

    # Returns the number of changed rows.
    def write(sql, *values) = @connection.update(bind(sql, values), "Sekali")

    # Never reads from the query cache.
    def read(sql, *values) = @connection.exec_query(bind(sql, values), "Sekali").rows

    def bind(sql, values)
      literals = values.map { |value| @connection.quote(value) }
      sql.gsub("?") { literals.shift }
    end
  end
end
