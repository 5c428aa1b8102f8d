# frozen_string_literal: true

module Sekali
  # Code of the application: a block, a lambda, or the name of a method of its Handlers.
  class Function
    def initialize(code)
      @code = code
    end

    # Runs the code on a new instance. A shared one would let `@customer ||= …` keep a record that
    # was read before the lock, or changed in a transaction that was rolled back.
    #
    # The code need not declare the last arguments, such as the result of `prepare`.
    def call(handlers, *arguments)
      method = bind(handlers.new)
      has_fixed_arity = method.parameters.all? { |kind, _| kind == :req }
      method.call(*(has_fixed_arity ? arguments.take(method.arity) : arguments))
    end

    # Returns how many arguments the code takes.
    def arity(handlers)
      kinds = bind(handlers.new).parameters.map(&:first)
      required = kinds.count(:req)
      kinds.include?(:rest) ? (required..) : (required..required + kinds.count(:opt))
    end

    private

    # Unlike with `instance_exec`, `return` works in a block that has become a method.
    def bind(instance)
      return instance.method(@code) if @code.is_a?(Symbol)

      instance.define_singleton_method(:sekali_block, &@code)
      instance.method(:sekali_block)
    end
  end
end
