    local names
    if names=$(command quorus __complete "${(@Q)words[2,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null); then
        compadd -Q -V names -- ${(f)names}
        return
    fi
