# frozen_string_literal: true

module Sekali
  # Reads as much of an application's SQL as it takes to tell a write from a read. It does not see
  # into functions. Rails' own `write_query?` would take `with … update` for a read.
  module Statement
    # MySQL runs what is in a comment that starts with `!`.
    COMMENT = %r{--[^\n]*|/\*(?!m?!).*?\*/}m
    INERT = /#{COMMENT}|\be'(?:[^'\\]|\\.)*+'|'[^']*'|"[^"]*"|`[^`]*`|(\$(?!\d)\w*\$).*?\1/m
    INERT_IN_MYSQL = /#{COMMENT}|\#[^\n]*|'(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+"|`[^`]*`/m

    READ = /select|with|values|table|show|explain|describe|desc|declare|fetch|move|close/
    SET_UP = /set(?!\s+(?:global|persist|password|statement)\b)|reset|use|pragma/
    CONTROL = /begin|start\s+transaction|commit|end|rollback|savepoint|release|deallocate|discard/
    HARMLESS = /\A[\s(]*(?:(?:#{READ}|#{SET_UP}|#{CONTROL})\b|\z)/
    ROW_LOCK = /\bfor\s+(?:no\s+key\s+)?update\b/
    INNER_WRITE = /(?<![.:@$])\b(?:into|update|delete|insert(?!\s*\())\b/

    # Returns whether the SQL is anything but a read, or the set-up of a session or transaction.
    def self.write?(sql, adapter_name)
      inert = Store::DIALECTS[adapter_name] == :mysql ? INERT_IN_MYSQL : INERT
      # A binary value makes the text invalid in its encoding.
      code = sql.b.downcase.gsub(inert, " ").gsub(ROW_LOCK, " ")
      code.split(";").any? { |statement| !statement.match?(HARMLESS) || statement.match?(INNER_WRITE) }
    end
  end
end
