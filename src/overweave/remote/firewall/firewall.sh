# Overweave's rules in the host's own firewall. Each function takes all rules of one place, a line each.
# With mode=open it makes them the only ones of Overweave there, now and for the next reload and boot.
# With mode=check it changes nothing, and prints what is missing.
set -euf
umask 077
export PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C
folder=/etc/overweave/firewall unit=overweave-firewall.service
mode=${1:-open}
IFS='
'

lines() { [ ! "$1" ] || printf '%s\n' "$1"; }
without() { # LINES OTHERS: the lines that are not among the others
  { lines "$2"; echo '='; lines "$1"; } | awk 'after { if (!($0 in seen)) print; next } $0 == "=" { after = 1 } { seen[$0] }'
}
with_file() { # FILE LINES, then awk's arguments: its program reads the lines, a line "=", and the file
  original=$1 first_lines=$2
  shift 2
  { lines "$first_lines"; echo '='; cat "$original"; } | awk "$@"
}
report() { # WHAT WANTED FOUND
  [ ! "$(without "$2" "$3")" ] || echo "$1"
}
save() { # FILE TEXT
  edit "$1" : printf '%s\n' "$2"
}
edit() { # FILE TEST COMMAND…: the file becomes the command's output, at once, and keeps its owner, mode and label
  target=$(readlink -f "$1") loads=$2
  shift 2
  draft=$target.overweave
  [ ! -e "$target" ] || cp -a "$target" "$draft"
  "$@" > "$draft"
  if [ "$(cksum < "$draft")" = "$(cksum 2> /dev/null < "$target")" ]; then
    rm "$draft"
  elif ! eval "$loads \"\$draft\"" && eval "$loads \"\$target\"" 2> /dev/null; then
    # A file that fails at boot would leave the host without a firewall.
    rm "$draft"
    echo "$target would not load with the new rules" >&2
    exit 1
  else
    sync "$draft" 2> /dev/null || :
    mv "$draft" "$target"
  fi
}

# The command `ufw` takes one address at a time, and a third of a second for it. So this writes the entries of its file
# as ufw does, and loads the file as ufw does. Each rule is "TUPLE|ARGUMENTS of iptables".
in_ufw() { # "" or 6, RULES
  file=/etc/ufw/user$1.rules ours=' comment=6f7665727765617665' # "overweave"
  [ -e "$file" ] || return 0
  # ufw knows a rule by what it matches, and keeps only one of a kind: the user's.
  rules=$(lines "$2" | awk -F '|' -v ours="$ours\$" '
    function matches(tuple) { sub(/ comment=.*/, "", tuple); sub(/^(### tuple ### )?[^ ]* /, "", tuple); return tuple }
    NR == FNR { if (/^### tuple ###/ && $0 !~ ours) theirs[matches($0)]; next }
    !(matches($1) in theirs)' "$file" -)
  running=$("ip$1tables" -w 30 -S 2> /dev/null | grep -F " ufw$1-user-" || :)
  if [ "$mode" = check ]; then
    report "$file" "$(lines "$rules" | sed "s/^/### tuple ### /; s/|.*/$ours/")" "$(cat "$file")"
    [ ! "$running" ] || report 'the running ufw' "$(lines "$rules" | sed 's/.*|//')" "$running"
    return
  fi
  grep -qx '### RULES ###' "$file" || { echo "$file is not as ufw writes it" >&2; exit 1; }
  # They go to the top once. Rules that the user puts before them later stay there.
  first='^### RULES ###$'
  ! grep -q "$ours\$" "$file" || first="$ours\$"
  edit "$file" "ip$1tables-restore -w 30 -n --test <" with_file "$file" "$rules" -F '|' -v ours="$ours" -v first="$first" '
    !body { if ($0 == "=") body = 1; else entries = entries "### tuple ### " $1 ours "\n" $2 "\n\n"; next }
    $0 ~ first { due = !written }
    $0 ~ ours "$" { skip = 1 }
    !skip { print }
    $0 == "" { if (due) printf "%s", entries; written += due; due = skip = 0 }'
  [ ! "$running" ] || "ip$1tables-restore" -w 30 -n < "$file"
}

# A new ipset or service would need `firewall-cmd --reload`, which takes the published ports of services away before
# Docker 29 (moby/moby#50443). So these are rich rules, in the running and in the permanent configuration.
running() { firewall-cmd "$@"; }
permanent() {
  if [ "$firewalld_runs" ]; then firewall-cmd --permanent "$@"; else firewall-offline-cmd "$@"; fi
}
find_firewalld() {
  command -v firewall-cmd > /dev/null || return
  # A rollback at boot may come while it starts.
  ! systemctl list-jobs --no-legend firewalld.service | grep -qw start || systemctl start firewalld.service
  if ask_systemd --quiet is-active firewalld.service; then firewalld_runs=yes; else firewalld_runs=; fi
}
note_defaults() { # ZONE: firewalld copies a zone to /etc at its first change
  [ -e "/etc/firewalld/zones/$1.xml" ] || save "$folder/$1.zone" "$(permanent --zone="$1" --list-all)"
}
restore_defaults() { # ZONE: unless the user has changed it, too
  [ -e "$folder/$1.zone" ] || return 0
  if [ "$(permanent --zone="$1" --list-all)" = "$(cat "$folder/$1.zone")" ]; then
    [ ! -e "/etc/firewalld/zones/$1.xml" ] || permanent --load-zone-defaults="$1" > /dev/null
    rm -f "/etc/firewalld/zones/$1.xml.old"
  fi
  rm "$folder/$1.zone"
}
set_rich_rules() { # ZONE RULE…: at once. For each --add-rich-rule, the daemon would check and write the whole zone.
  bus=org.fedoraproject.FirewallD1
  zone=$(busctl call $bus /org/fedoraproject/FirewallD1/config $bus.config getZoneByName s "$1" | cut -d '"' -f 2)
  shift
  busctl --timeout=300 call $bus "$zone" $bus.config.zone setRichRules as $# "$@"
}
in_zone() { # ZONE RULES
  find_firewalld || return 0
  for configuration in ${firewalld_runs:+running} permanent; do
    # A zone that is gone has no rules to remove.
    all=$($configuration --zone="$1" --list-rich-rules) || [ ! "$2" ] || [ "$mode" = check ] || exit
    found=$(lines "$all" | grep '^rule priority="-4789" ' || :)
    if [ "$mode" = check ]; then
      report "the $configuration zone $1 of firewalld" "$2" "$found"
      continue
    fi
    new=$(without "$2" "$found" | sed 's/^/--add-rich-rule=/')
    old=$(without "$found" "$2" | sed 's/^/--remove-rich-rule=/')
    [ ! "$new" ] || note_defaults "$1"
    if [ "$configuration${firewalld_runs}" = permanentyes ] && [ "$(lines "$new$IFS$old" | wc -l)" -gt 20 ]; then
      set_rich_rules "$1" $(without "$all" "$found") $2
    else
      [ ! "$new" ] || $configuration --zone="$1" $new
      [ ! "$old" ] || $configuration --zone="$1" $old
    fi
  done
  [ "$2" ] || [ "$mode" = check ] || restore_defaults "$1"
}
in_trusted_zone() { # INTERFACE, or "" to remove it
  find_firewalld || return 0
  for configuration in ${firewalld_runs:+running} permanent; do
    ours=$folder/$configuration.interface
    if [ ! "$1" ]; then
      [ ! -e "$ours" ] || [ "$mode" = check ] || $configuration --zone=trusted --remove-interface="$(cat "$ours")" || :
    elif $configuration --get-zone-of-interface="$1" > /dev/null 2>&1; then
      : # It is done, or the user has chosen a zone.
    elif [ "$mode" = check ]; then
      echo "the $configuration zone trusted of firewalld"
    else
      note_defaults trusted
      save "$ours" "$1"
      $configuration --zone=trusted --add-interface="$1"
    fi
  done
  [ "$1" ] || [ "$mode" = check ] || { restore_defaults trusted; rm -f "$folder/running.interface" "$ours"; }
}

# The rules are those of two chains, OVERWEAVE-CHAIN and OVERWEAVE-CHAIN-HOSTS, as `iptables -S` prints them.
in_iptables() { # PROGRAM CHAIN FILE RULES
  command -v "$1" > /dev/null && program=$1 || program=${1%-*}
  command -v "$program" > /dev/null || return 0
  own=OVERWEAVE-$2 file=$3
  jump="-A $2 -j $own" chains=$(printf ':%s - [0:0]\n' "$own" "$own-HOSTS")
  running=$("$program" -w 30 -S)
  if [ "$mode" = check ]; then
    [ "$4" ] || return 0
    report "the running $program" "$jump$IFS$4" "$running"
    [ ! -e "$file" ] || report "$file" "$jump$IFS$4" "$(sed 's/^\[[0-9:]*\] //' "$file")"
    return
  fi
  if [ -e "$file" ]; then
    # Saving the whole ruleset would also save the rules of Docker, which would come back stale.
    ours=${4:+$chains$IFS$4}
    [ ! "$4" ] || grep -q -e "$jump\$" "$file" || ours=$ours$IFS$jump
    edit "$file" "$program-restore -w 30 --test <" with_file "$file" "$ours" -v own="$own" -v jump="$jump\$" '
      !body { if ($0 == "=") body = 1; else ours = ours $0 "\n"; next }
      /^\*/ { due = /^\*filter/ }
      due && /^(-|\[|COMMIT)/ { printf "%s", ours; due = 0 }
      /^#/ || !index($0, own) || (ours && $0 ~ jump)'
  fi
  {
    printf '*filter\n%s\n' "$chains"
    if [ "$4" ]; then
      lines "$4"
      without "$jump" "$running" | sed 's/^-A/-I/'
    else
      lines "$running" | sed -n "s/^$jump\$/-D $2 -j $own/p"
      printf -- '-X %s\n' "$own" "$own-HOSTS"
    fi
    echo COMMIT
  } | "$program-restore" -w 30 -n
}

# What one table accepts, another may still drop. So the rules are a chain in the table that drops.
in_nftables() { # FAMILY TABLE CHAIN FILE RULES
  command -v nft > /dev/null || return 0
  theirs="$1 $2 $3" own="$1 $2 overweave_$3" file=$4 kept=$folder/$1-$2-$3
  include="include \"$folder/*.nft\""
  if running=$(nft -a "list chain $theirs" 2> /dev/null); then
    jumps=$(lines "$running" | sed -n "s/^[[:space:]]*jump overweave_$3 # handle //p")
  fi
  if [ "$mode" = check ]; then
    [ "$5" ] || return 0
    [ ! "$running" ] || { [ "$jumps" ] && [ "$(nft "list chain $own")" = "$(cat "$kept.listed")" ]; } ||
      echo 'the running nftables'
    [ ! -e "$file" ] || { grep -qxF "$include" "$file" && [ -s "$kept.nft" ]; } || echo "$file"
    return
  fi
  rules=$(printf '%s\n' "add chain $own" "flush chain $own"; lines "$5" | sed "s/^/add rule $own /")
  jump="insert rule $theirs jump overweave_$3"
  if [ "$5" ]; then
    if [ "$running" ]; then
      { lines "$rules"; [ "$jumps" ] || echo "$jump"; } | nft -f -
      save "$kept.listed" "$(nft "list chain $own")"
    fi
    [ -e "$file" ] || return 0
    # With the first two lines, the user's file still loads after the table or the chain got another name.
    save "$kept.nft" "add table $1 $2${IFS}add chain $theirs$IFS$rules$IFS$jump"
    grep -qxF "$include" "$file" || edit "$file" 'nft -c -f' awk -v line="$include" '1; END { print line }' "$file"
  else
    rm -f "$kept.nft" "$kept.listed"
    [ ! -e "$file" ] || ls "$folder" | grep -q '\.nft$' || edit "$file" : awk -v line="$include" '$0 != line' "$file"
    [ ! "$running" ] || {
      for handle in $jumps; do echo "delete rule $theirs handle $handle"; done
      printf '%s\n' "$rules" "delete chain $own"
    } | nft -f -
  fi
}

at_boot() { # TEXT of the unit that writes rules which no file of the firewall has; "" for none
  file=/etc/systemd/system/$unit
  if [ "$mode" = check ]; then
    [ ! "$1" ] || systemctl --quiet is-enabled $unit 2> /dev/null || echo "the units for the boot"
  elif [ "$1" ]; then
    [ "$1" = "$(cat $file 2> /dev/null)" ] && systemctl --quiet is-enabled $unit && return
    install_unit $unit $file "$1$IFS"
  elif [ -e $file ]; then
    systemctl --quiet --no-reload disable $unit
    rm $file
    systemctl daemon-reload
  fi
}
