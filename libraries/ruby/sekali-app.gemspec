# frozen_string_literal: true

Gem::Specification.new do |spec|
  spec.name = "sekali-app"
  spec.version = "0.2.0"
  spec.summary = "Webhook handlers that run once for each event, in order, in a transaction of Active Record"
  spec.authors = ["Sekali maintainers"]
  spec.licenses = %w[Apache-2.0 MIT]
  spec.metadata["rubygems_mfa_required"] = "true"

  # Bundler needs the gemspec too, if the gem is unpacked into an application.
  spec.files = Dir.glob(["{lib,sig}/**/*.*", "README.md", "LICENSE-*", "*.gemspec"], base: __dir__)
  spec.required_ruby_version = ">= 3.1"
  spec.add_dependency "activerecord", ">= 6.1"
  spec.add_dependency "railties", ">= 6.1"
end
