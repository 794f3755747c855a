
function __fish_quorus_has_names
    set -l before (commandline -opc)
    set -e before[1]
    set -l word (commandline -ct)
    set -g __fish_quorus_names (command quorus __complete $before "$word" 2>/dev/null)
end

complete -c quorus -n __fish_quorus_has_names -f -k -a '$__fish_quorus_names'
complete -c quorus -n __fish_quorus_has_names -s n -l namespace -s w -l workflow -l parent -l run -l start -x -k \
    -a '(string replace -r -- "^-[^=]*=" "" $__fish_quorus_names)'
