# shellcheck shell=bash disable=SC2034 # other scripts read it
# The commits of the releases, oldest first.
releases=(cb5aaac 779e830 a24bea0 47b11f7c 26693cf6 34c5788f)
