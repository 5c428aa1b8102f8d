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
      positional, keywords = split(method, arguments)
      has_fixed_arity = names(method, :opt, :rest).empty?
      method.call(*(has_fixed_arity ? positional.take(names(method, :req).size) : positional), **keywords)
    end

    # Returns whether the code takes exactly these arguments.
    def takes?(handlers, *arguments)
      method = bind(handlers.new)
      positional, keywords = split(method, arguments)
      has_too_few = positional.size < names(method, :req).size || (names(method, :keyreq) - keywords.keys).any?
      has_too_many = names(method, :rest).empty? && positional.size > names(method, :req, :opt).size
      has_unknown_key = names(method, :keyrest).empty? && (keywords.keys - names(method, :key, :keyreq)).any?
      !(has_too_few || has_too_many || has_unknown_key)
    end

    private

    # JSON has no keyword arguments, so a task gets them from its last hash.
    def split(method, arguments)
      has_keywords = arguments.last.is_a?(Hash) && names(method, :key, :keyreq, :keyrest).any?
      return [arguments, {}] unless has_keywords

      [arguments[...-1], arguments.last.to_a.to_h.transform_keys { |key| key.to_s.to_sym }]
    end

    def names(method, *kinds) = method.parameters.select { |kind, _| kinds.include?(kind) }.map(&:last)

    # Unlike with `instance_exec`, `return` works in a block that has become a method.
    def bind(instance)
      return instance.method(@code) if @code.is_a?(Symbol)

      instance.define_singleton_method(:sekali_block, &@code)
      instance.method(:sekali_block)
    end
  end
end
