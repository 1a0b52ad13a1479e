# Prints `make help` from the Makefile. `##@` begins a group, and `## ` describes a target.
# The first group has descriptions and the others only names, unless `all` is set.

function wrap(first, indent, text,    words, count, at, line) {
  count = split(text, words, " ")
  line = sprintf("%-" indent "s", first)
  for (at = 1; at <= count; at++) {
    if (length(line) + length(words[at]) > 99) {
      print line
      line = sprintf("%-" indent "s", "")
    }
    line = line " " words[at]
  }
  print line
}

BEGIN { FS = ":.*## " }

/^##@ / {
  group[++groups] = substr($0, 5)
  is_described = groups == 1 || all
  if (is_described) print (groups > 1 ? "\n" : "") group[groups] ":"
}

/^[a-z-]+:.*## / {
  if (is_described) wrap("  make " $1, 23, $2)
  else names[groups] = names[groups] " " $1
}

END {
  if (all) exit
  print "\nThe others, which `make help ALL=1` describes:"
  for (at = 2; at <= groups; at++) wrap("  " group[at], 23, names[at])
}
