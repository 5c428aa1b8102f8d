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

# Conditions have names, and a file that is copied is not split.
Metrics/AbcSize:
  Max: 25
Metrics/ClassLength:
  Max: 140
Metrics/CyclomaticComplexity:
  Max: 12
Metrics/MethodLength:
  Max: 15
