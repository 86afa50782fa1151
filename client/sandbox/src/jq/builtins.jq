# Filters of jq that jaq lacks, or defines with other results.

def env: $ENV;
def halt_error: error;
def halt_error($code): error;

# Paths. `_field` is one step of an assignment's target.
def _field($index): _container($index) | .[$index];
def _at($path): reduce $path[] as $index (.; _field($index));
def setpath($path; $new): _at($path) = $new;
# Array elements go last and backwards, because an update may delete them.
def _target(target):
  ([path(target)] | (.[] | select(.[-1] | isnumber | not)), (reverse[] | select(.[-1] | isnumber))) as $path | _at($path);
def _delete($index):
  if . == null then .
  elif isobject then _without($index)
  elif isarray and ($index | isnumber) and (has($index) | not) then .
  else .[$index] |= empty end;
def _delete_at($path):
  if $path == [] then null
  elif getpath($path[:-1]) == null then .
  else getpath($path[:-1]) |= _delete($path[-1]) end;
# Later elements go first, so that each deletion leaves the other paths valid.
def delpaths($paths):
  def absolute($path):
    reduce $path[] as $index ({at: ., done: []};
      .done += [if ($index | isnumber) and $index < 0 and $index + (.at | length) >= 0 then $index + (.at | length) else $index end]
      | .at |= .[$index]) | .done;
  [$paths[] as $path | if any($path[]; isnumber and . < 0) then absolute($path) else $path end] as $all
  | reduce ($all | unique | reverse[]) as $path (.; _delete_at($path));
def del(target): delpaths([path(target)]);
def pick(target): . as $whole | reduce path(target) as $path (null; setpath($path; $whole | getpath($path)));
def leaf_paths: paths(scalars);

# Arrays and objects.
def flatten($depth):
  if $depth < 0 then error("the depth of flatten must not be negative")
  else [.[] | if isarray and $depth > 0 then flatten($depth - 1)[] end] end;
def from_entries:
  reduce .[] as $entry ({};
    ($entry | first((.key, .k, .name, .Name, .K, .Key | values), null) | tostring) as $name
    | .[$name] = ($entry | if has("value") then .value elif has("v") then .v else .Value end));
def with_entries(change): to_entries | map(change) | from_entries;
def IN(candidates): . as $item | any(candidates; . == $item);
def IN(items; candidates): any(items; IN(candidates));
def INDEX(items; name): reduce items as $item ({}; .[$item | name | tostring] = $item);
def INDEX(name): INDEX(.[]; name);

# Strings.
def _cell(text):
  if . == null then "" elif isstring then text elif isarray or isobject then error("cannot join \(tojson): it is not a scalar")
  else tojson end;
def _join($separator): if . == [] then "" else reduce .[1:][] as $part (.[0]; . + $separator + $part) end;
def join($separator): map(_cell(.)) | _join($separator);
def _replace($from; $to): . / $from | _join($to);
def _row: if isarray then . else error("cannot format \(tojson) as a row: it is not an array") end;
def @csv: _row | map(_cell("\"" + _replace("\""; "\"\"") + "\"")) | _join(",");
def @tsv: _row | map(_cell(_replace("\\"; "\\\\") | _replace("\t"; "\\t") | _replace("\n"; "\\n") | _replace("\r"; "\\r"))) | _join("\t");
def _strip_prefix($prefix): ltrimstr($prefix);
def _strip_suffix($suffix): rtrimstr($suffix);
def ltrimstr($prefix): if isstring and ($prefix | isstring) then _strip_prefix($prefix) end;
def rtrimstr($suffix): if isstring and ($suffix | isstring) then _strip_suffix($suffix) end;
