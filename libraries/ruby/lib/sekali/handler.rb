# frozen_string_literal: true

module Sekali
  # One registered handler, with the checks that it has to pass when its class is loaded.
  class Handler
    DEFAULT_GROUP = "default"
    OPTIONS = {
      each: %i[when lock prepare],
      latest: %i[when lock prepare by group],
      after: %i[when]
    }.freeze

    attr_reader :kind, :name, :source, :types, :group, :function, :condition, :lock, :prepare, :by

    def initialize(kind, name, block, source:, types:, **options)
      options.assert_valid_keys(*OPTIONS.fetch(kind))
      @kind = kind
      @name = name.to_s
      @source = source.to_s
      @types = Array(types).map(&:to_s)
      raise ArgumentError, "#{name} needs a source and a type, such as \"*\"" if source.blank? || types.blank?

      @group = options[:group].presence&.to_s
      @function = Function.new(block || name.to_sym)
      @condition, @lock, @prepare, @by = %i[when lock prepare by].map { |option| function_of(option, options[option]) }
    end

    def latest? = kind == :latest
    def after? = kind == :after

    def matches?(event) = handles?(event.source, event.type)

    def handles?(event_source, event_type)
      return false unless source == event_source

      types.any? { |type| event_type.match?(/\A#{Regexp.escape(type).gsub('\*', '.*')}\z/m) }
    end

    # Returns the handler as the protocol lists it.
    def to_h = { name:, kind:, source:, types: }

    # Refuses two handlers of a source that could be mistaken for each other, or whose order would
    # be unclear.
    def check_against(other)
      return unless source == other.source
      raise ArgumentError, "two handlers of #{source} are named #{name}" if name == other.name

      check_groups(other) if latest? && other.latest?
    end

    private

    def check_groups(other)
      unless group && other.group
        raise ArgumentError, "#{other.name} and #{name} need a group:. Give them the same one if they write the same " \
                             "thing. A handler that has run without one keeps its order with group: \"default\""
      end
      return unless group == other.group && by.nil? != other.by.nil?

      raise ArgumentError, "#{other.name} and #{name} share a group, so both need a by:, or neither"
    end

    # `when: false` must not pass for no condition.
    def function_of(option, code)
      return if code.nil?
      return Function.new(code) if code.is_a?(Symbol) || code.is_a?(Proc) || code.is_a?(Method)

      raise ArgumentError, "the #{option}: of #{name} must be a lambda or the name of a method, as a symbol"
    end
  end
end
