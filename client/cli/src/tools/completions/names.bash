    # Bash also splits words at = : and @. Join those that have no space between them.
    local rest=${COMP_LINE:0:COMP_POINT} typed=() word spaces index names
    for ((index = 0; index <= COMP_CWORD; index++)); do
        spaces=${rest%%[![:space:]]*}
        rest=${rest#"$spaces"}
        if ((index < COMP_CWORD)); then word=${COMP_WORDS[index]}; else word=$rest; fi
        rest=${rest#"$word"}
        word=${word//[\"\']/}
        if ((index > 0)) && [[ -z $spaces ]]; then typed[${#typed[@]} - 1]+=$word; else typed+=("$word"); fi
    done
    if names=$(command quorus __complete "${typed[@]:1}" 2>/dev/null); then
        word=${typed[${#typed[@]} - 1]}
        word=${word%"$2"}
        COMPREPLY=()
        for rest in $names; do COMPREPLY+=("${rest#"$word"}"); done
        compopt +o default +o bashdefault 2>/dev/null
        return 0
    fi
