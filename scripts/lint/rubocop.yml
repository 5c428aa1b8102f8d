AllCops:
  TargetRubyVersion: 3.1
  NewCops: enable
  SuggestExtensions: false

# As in the applications that `rails new` writes.
Style/StringLiterals:
  EnforcedStyle: double_quotes

# Ruby 3.3.0 cannot pass an anonymous block on from inside another block.
Naming/BlockForwarding:
  EnforcedStyle: explicit

# Conditions have names.
Metrics/AbcSize:
  Max: 25
Metrics/CyclomaticComplexity:
  Max: 12
Metrics/MethodLength:
  Max: 15
Metrics/ParameterLists:
  CountKeywordArgs: false

# A test tells a whole story, and its name says what it is for.
Metrics/BlockLength:
  Exclude: &tests ["**/libraries/ruby/tests/*", "**/libraries/conformance/**/*", "**/*_test.rb"]
Metrics/ClassLength:
  Max: 140
  Exclude: *tests
Style/Documentation:
  Exclude: *tests

# These take a handler's `each` for a loop.
Lint/NonLocalExitFromIterator:
  Exclude: *tests
Lint/UnreachableLoop:
  Exclude: *tests
Lint/Void:
  Exclude: *tests
